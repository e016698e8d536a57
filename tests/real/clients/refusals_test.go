// Detecting 410s in client-go's traffic.

package clients

import (
	"bytes"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/client"
)

// refusals records the watches that ended with 410 Expired, which clients built on client-go do not report.
type refusals struct {
	tale *tale
	tap  *client.Tap
	told map[*client.Exchange]bool
}

func newRefusals(tale *tale) refusals {
	return refusals{tale: tale, tap: &client.Tap{}, told: map[*client.Exchange]bool{}}
}

func (r refusals) tellExpired() {
	for _, e := range r.tap.Exchanges() {
		if r.told[e] || !e.IsWatch() || !bytes.Contains(e.Body(), []byte(metav1.StatusReasonExpired)) {
			continue
		}
		r.told[e] = true
		for _, k := range kinds {
			if strings.HasSuffix(e.Path, "/"+k.plural) {
				r.tale.tell(shown{Kind: k.plural, What: expired, Why: e.Query.Encode()})
			}
		}
	}
}
