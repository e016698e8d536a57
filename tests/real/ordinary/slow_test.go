// A review that outlasts weir's wait.

package ordinary

import (
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// TestTheAccessLogNamesASlowReview reads the log as a client does before it repeats a read.
func TestTheAccessLogNamesASlowReview(t *testing.T) {
	maps := newConfigMaps(t, admin(t, shared.B.Direct()), "slow")
	reviewing := cluster.Variant{Arguments: []string{"--upstream-authorizers", "none"}}
	weir, err := shared.StartVariant(t.Context(), "slow", reviewing, []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	for _, instance := range shared.Instances {
		instance.Relay.Delay(time.Second) // in each direction
		defer instance.Relay.Delay(0)
	}
	through := client.New(weir.Endpoint(0), cluster.AdminToken, "ordinary")
	defer through.Close()
	stream := through.MustWatch(t, maps+"?watch=1&resourceVersion=0")
	stream.Close()
	passes, err := through.Endpoint.AccessLog.SlowPasses(stream.Header.Values(client.AuditIDHeader))
	if err != nil || len(passes) != 1 || passes[0].Cause != client.SlowReview {
		t.Errorf("the watch was answered by %q, and the log has %v: %v", stream.Header.Get(client.AnsweredByHeader), passes, err)
	}
}
