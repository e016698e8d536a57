// Tests of `make docs` with a small manual. The gate's job `docs` builds the real one.

package release

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var smallManual = map[string]string{
	"README.md": "# Front\n\n<picture><source srcset=\"docs/dark.svg\"><img src=\"docs/light.svg\"></picture>\n",
	"docs/README.md": "# Index\n\n[Words](words.md) [B](b.md)\n\n## 1. Try\n\n* [B](b.md#the---flag)\n* [A](a.md)\n\n" +
		"## Reference\n\n| Pages |\n|---|\n| [again](a.md), [values](../chart/README.md) |\n",
	"docs/words.md":     "# Words\n",
	"docs/a.md":         "# A\n\n[index](README.md#1-try), [values][v], [security](../SECURITY.md), [files](../.hidden)\n\n[v]: ../chart/values.yaml\n",
	"docs/b.md":         "# B\n\n## The `--flag`\n\n[chart](../chart), [site](https://example.com/x.md), `[code](absent.md)`\n",
	"docs/light.svg":    "<svg/>",
	"docs/dark.svg":     "<svg/>",
	"chart/README.md":   "# Chart\n",
	"chart/values.yaml": "replicas: 2\n",
	"SECURITY.md":       "# Security\n",
	".hidden/file":      "",
	"unlinked.key":      "a credential",
}

// buildBook builds smallManual with some files replaced, and returns the book's directory.
func buildBook(t *testing.T, changes map[string]string) (string, result) {
	checkout, book := t.TempDir(), filepath.Join(t.TempDir(), "book")
	files := maps.Clone(smallManual)
	maps.Copy(files, changes)
	for name, content := range files {
		write(t, checkout, name, content)
	}
	return book, run(t, inCheckout(t, "release/book.py"), checkout, book)
}

func TestTheBookFollowsTheIndexAndHoldsWhatItLinks(t *testing.T) {
	book, built := buildBook(t, nil)
	built.succeeds(t)
	_, list, _ := strings.Cut(read(t, book, "toc.html"), "<ol")
	contents := strings.Join(strings.Fields(regexp.MustCompile(`<[^>]*>`).ReplaceAllString("<"+list, " ")), " ")
	if want := "Front Index Words 1. Try B A Reference Chart From the repository Security"; contents != want {
		t.Errorf("the table of contents is %q, want %q", contents, want)
	}
	if got := read(t, book, "chart/values.yaml.txt"); got != smallManual["chart/values.yaml"] {
		t.Errorf("the linked file has %q", got)
	}
	if found, _ := filepath.Glob(filepath.Join(book, "unlinked*")); len(found) > 0 {
		t.Errorf("the book has %v", found)
	}
	if found, _ := filepath.Glob(filepath.Join(book, "searchindex*")); len(found) == 0 {
		t.Error("the book has no search")
	}
}

func TestABrokenLinkLeavesNoBook(t *testing.T) {
	book, built := buildBook(t, map[string]string{
		"docs/words.md": "# Words\n\n[1](gone.md) [2](a.md#gone) [3](#gone) ![4](gone.png) [5](../../outside) [6](/README.md)\n",
		"SECURITY.md":   "# Security\n\n[7](chart/values.yaml#L1)\n",
	})
	built.failsWith(t, "docs/words.html: no such file: gone.html", "no such anchor: a.html#gone", "no such anchor: #gone",
		"no such file: gone.png", "no such file: ../../outside", "no such file: /README.html", "SECURITY.html: no such anchor")
	if _, err := os.Stat(book); err == nil {
		t.Error("the failure has left a book")
	}
}

func TestAPageThatTheIndexLacksFailsTheBook(t *testing.T) {
	_, built := buildBook(t, map[string]string{"docs/guides/new.md": "# New\n"})
	built.failsWith(t, "does not link docs/guides/new.md")
}
