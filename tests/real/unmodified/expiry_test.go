// Detecting 410s in client-go's traffic.

package unmodified

import (
	"bytes"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
)

// expiryRecorder records the watches that ended with 410 Expired, which clients built on client-go do not report.
type expiryRecorder struct {
	events   *eventLog
	tap      *client.Tap
	recorded map[*client.Exchange]bool
}

func newExpiryRecorder(events *eventLog) expiryRecorder {
	return expiryRecorder{events: events, tap: &client.Tap{}, recorded: map[*client.Exchange]bool{}}
}

func (r expiryRecorder) recordExpired() {
	for _, e := range r.tap.Exchanges() {
		if r.recorded[e] || !e.IsWatch() || !bytes.Contains(e.Body(), []byte(metav1.StatusReasonExpired)) {
			continue
		}
		r.recorded[e] = true
		for _, k := range resources {
			if strings.HasSuffix(e.Path, "/"+k.plural) {
				r.events.add(clientEvent{Kind: k.plural, Type: expired, Reason: e.Query.Encode()})
			}
		}
	}
}
