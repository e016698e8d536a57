// Tests that this package's authorizer chain keeps the local authorizer off.

package rights

import (
	"fmt"
	"testing"
	"time"

	"weir.dev/tests/real/internal/wait"
)

// TestAuthorizationConfigTurnsTheLocalAuthorizerOff shows that the other tests of this package check access reviews.
func TestAuthorizationConfigTurnsTheLocalAuthorizerOff(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("an apiserver has no local authorizer")
	}
	weir, err := plane.StartMeasured(t.Context(), "automatic", []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	const off = `weir_local_authorizer_info{authorizers="none",reason="authorization_config"}`
	wait.Eventually(t, "weir has read /flagz", time.Minute, func() error {
		metrics, err := weir.Metrics(t.Context())
		if err == nil && metrics[off] != 1 {
			err = fmt.Errorf("no %s", off)
		}
		return err
	})
}
