// Tests of `weir advise --from-cluster`.

package names

import (
	"encoding/json"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

func TestAdviseForecastsFromTheApiserversMetrics(t *testing.T) {
	// The apiserver has its metric of initial events only after a watch has got some.
	admin := client.New(plane.A.Direct(), cluster.AdminToken, "advise")
	defer admin.Close()
	admin.Get(t, "/api/v1/namespaces?watch=1&resourceVersion=0&timeoutSeconds=1")
	code, stdout, stderr := run(t, "advise", "--from-cluster", "--duration", "1s", "-o", "json", "--kubeconfig", kubeconfig(t, cluster.AdminToken))
	var forecast struct {
		APIServers              int
		Seconds, APIServerCores float64
		Saving                  struct{ Low, High float64 }
		Warnings                []string
	}
	if err := json.Unmarshal([]byte(stdout), &forecast); err != nil || code != 0 {
		t.Fatalf("exit code %d: %v\n%s%s", code, err, stdout, stderr)
	}
	if forecast.APIServers != 1 || forecast.Seconds <= 0 || forecast.APIServerCores <= 0 || forecast.Saving.Low >= forecast.Saving.High {
		t.Errorf("the forecast has no figures:\n%s", stdout)
	}
	for _, warning := range forecast.Warnings {
		if strings.Contains(warning, "is missing") {
			t.Error(warning)
		}
	}
}

func TestAdviseNamesThePermissionForMetrics(t *testing.T) {
	code, stdout, stderr := run(t, "advise", "--from-cluster", "--kubeconfig", kubeconfig(t, cluster.BobToken))
	if code != 1 || stdout != "" || !strings.Contains(stderr, "403") || !strings.Contains(stderr, "nonResourceURL /metrics") {
		t.Errorf("exit code %d\n%s%s", code, stdout, stderr)
	}
}
