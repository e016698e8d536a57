// Replay of the recorded requests.

package corpus

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/modes"
)

// TestCorpus replays the recorded requests. It runs first, because it needs the objects as prepare left them.
func TestCorpus(t *testing.T) {
	p := newComparer(t)
	for _, r := range readRows(t) {
		t.Run(r.id, func(t *testing.T) {
			t.Parallel()
			if err := p.compareRow(t.Context(), r); err != nil {
				t.Error(err)
			}
		})
	}
}

var (
	notedStatus = regexp.MustCompile(`^\[(?:on: )?(\d{3})\b`)
	newerStatus = regexp.MustCompile(`\(since 1\.\d+: (\d{3})\)$`)
	notedItems  = regexp.MustCompile(`^\[[^\]]* n=(\d+)`)
)

// diffFromNote describes how upstream's response differs from the row's recorded note, or returns "". A
// difference means that prepare did not create the state that the row tests.
func diffFromNote(r row, want compare.Response) string {
	status := notedStatus
	if modes.IsNewest() && newerStatus.MatchString(r.note) {
		status = newerStatus
	}
	if noted := status.FindStringSubmatch(r.note); noted != nil && noted[1] != strconv.Itoa(want.Status) {
		return fmt.Sprintf("upstream returns %d, recorded: %s", want.Status, r.note)
	}
	noted := notedItems.FindStringSubmatch(r.note)
	if noted == nil || want.IsStream {
		return ""
	}
	var list struct {
		Items []json.RawMessage `json:"items"`
	}
	if err := json.Unmarshal(want.Body, &list); err != nil {
		return err.Error()
	}
	if noted[1] != strconv.Itoa(len(list.Items)) {
		return fmt.Sprintf("upstream has %d items, recorded: %s", len(list.Items), r.note)
	}
	return ""
}
