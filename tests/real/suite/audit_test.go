// Tests of weir's audit events.

package suite

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// perRequestFields are the audit event fields that are unique to each request.
var perRequestFields = []string{"auditID", "requestReceivedTimestamp", "stageTimestamp"}

// TestMirrorAuditEventsMatchUpstream sends the same requests to weir, which serves them from a
// mirror, and to an apiserver, and compares their audit events.
func TestMirrorAuditEventsMatchUpstream(t *testing.T) {
	t.Parallel()
	if plane.Weir.Audit == "" {
		t.Skip("weir has no audit log here")
	}
	for name, path := range map[string]string{
		"list":  "/api/v1/namespaces/kube-system/secrets?resourceVersion=0&labelSelector=a%3Db",
		"all":   "/api/v1/secrets?resourceVersion=0",
		"named": "/api/v1/namespaces/kube-system/secrets?resourceVersion=0&fieldSelector=metadata.name%3Dnone",
		"watch": "/api/v1/namespaces/kube-system/secrets?watch=1&resourceVersion=0&timeoutSeconds=1",
	} {
		mark := uniqueUserAgent(t, name)
		for position, endpoint := range []client.Endpoint{endpoint(t), plane.A.Direct()} {
			c := client.New(endpoint, cluster.ReaderToken, mark).WithRepeats()
			response := c.Get(t, path)
			c.Close()
			if position == 0 && !client.FromMirror(response.Header) {
				t.Fatalf("%s: not from the mirror: %v", path, response.Header)
			}
		}
		var weirResult, upstreamResult []map[string]any
		wait.Eventually(t, "audit events of "+path, wait.Timeout, func() (err error) {
			if weirResult, err = auditEvents(plane.Weir.Audit, mark); err != nil {
				return err
			}
			if upstreamResult, err = auditEvents(plane.A.Audit, mark); err != nil {
				return err
			}
			if len(upstreamResult) == 0 || len(weirResult) < len(upstreamResult) {
				return fmt.Errorf("%d from weir, %d from upstream", len(weirResult), len(upstreamResult))
			}
			return nil
		})
		if !reflect.DeepEqual(weirResult, upstreamResult) {
			t.Errorf("%s:\nweir's     %v\nupstream's %v", path, weirResult, upstreamResult)
		}
	}
}

// auditEvents returns a user agent's audit events without their per-request fields.
func auditEvents(path, agent string) ([]map[string]any, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var events []map[string]any
	for lines := bufio.NewReader(file); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return events, nil // the last line is still incomplete
		}
		var event map[string]any
		if err := json.Unmarshal(line, &event); err != nil {
			return nil, err
		}
		if event["userAgent"] != agent {
			continue
		}
		for _, field := range perRequestFields {
			if text, _ := event[field].(string); text == "" {
				return nil, fmt.Errorf("no %s in %s", field, line)
			}
			delete(event, field)
		}
		events = append(events, event)
	}
}
