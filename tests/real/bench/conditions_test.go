// Tests of the conditions above a table.

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheConditionsNameTheBinaryUnderTest(t *testing.T) {
	withBinary := func(script string) conditions {
		binary := filepath.Join(t.TempDir(), "weir")
		if err := os.WriteFile(binary, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("WEIR_BIN", binary)
		return currentConditions()
	}
	t.Setenv("BENCH_BUILD", "")
	first := withBinary(`[ "$1" = --version ] && echo weir 1.2.3`)
	t.Setenv("BENCH_BUILD", "profile bench")
	rebuilt := withBinary("echo weir 1.2.3")
	if !strings.HasSuffix(first.String(), "; weir 1.2.3") || !strings.HasSuffix(rebuilt.String(), "; weir 1.2.3, profile bench") {
		t.Errorf("the conditions are %q and %q", first, rebuilt)
	}
	if first.Binary == rebuilt.Binary {
		t.Errorf("two builds of one version have the digest %q", first.Binary)
	}
}
