// A connection whose client acknowledges a response in small steps.

package ordinary

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestAConnectionRestsDuringAFloodOfWindowUpdatesAndThenServes(t *testing.T) {
	direct := admin(t, shared.A.Direct())
	path := newConfigMaps(t, direct, "rest")
	for n := range 6 {
		create(t, direct, path, fmt.Sprintf(`{"metadata":{"name":"c%d"},"data":{"a":%q}}`, n, strings.Repeat("x", 900_000)))
	}
	weir, err := shared.StartVariant(t.Context(), "rest", cluster.Variant{}, []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	through := admin(t, weir.Endpoint(0))
	wait.Eventually(t, "a second rest, which shows that the first has ended", waitTimeout, func() error {
		response, err := through.Open(t.Context(), client.Request{Path: path + "?resourceVersion=0"})
		if err != nil || !client.FromMirror(response.Header) {
			t.Fatal(err, response)
		}
		defer response.Body.Close()
		for step := make([]byte, 4<<10); err == nil; {
			_, err = response.Body.Read(step)
		}
		if err != io.EOF {
			t.Fatal(err)
		}
		metrics, err := weir.Metrics(t.Context())
		if metrics.Sum("weir_client_connection_rests_total") < 2 {
			return errors.Join(err, errors.New("fewer than two rests"))
		}
		return nil
	})
}
