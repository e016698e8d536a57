// The choice of HAProxy.

package forwarder

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestMain puts the series that the chart names before the system's HAProxy, if WEIR_HAPROXY is "chart".
func TestMain(m *testing.M) {
	if os.Getenv("WEIR_HAPROXY") == "chart" {
		install := exec.Command("../install-haproxy.sh")
		install.Stderr = os.Stderr
		dir, err := install.Output()
		if err != nil {
			fmt.Fprintln(os.Stderr, "cannot install HAProxy:", err)
			os.Exit(1)
		}
		os.Setenv("PATH", strings.TrimSpace(string(dir))+string(os.PathListSeparator)+os.Getenv("PATH"))
	}
	m.Run()
}
