// The checks after a fault has healed, which no listed difference excuses.

package twin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"weir.dev/tests/real/internal/client"
)

// checkRecovered returns nil if every client has made progress since the fault healed.
func checkRecovered(runs []*run, healed time.Time) error {
	var problems []error
	for _, r := range runs {
		if err := r.journal.checkReached(healed); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", r, err))
		}
	}
	return errors.Join(problems...)
}

// checkContents returns nil if every informer holds the same versions of the same objects as its direct twin.
func checkContents(runs []*run) error {
	var problems []error
	for twin, others := range twins(runs) {
		theirs := twin.contents.snapshot()
		for _, r := range others {
			if ours := r.contents.snapshot(); !maps.Equal(ours, theirs) {
				problems = append(problems, fmt.Errorf("%s holds %v, and its twin %v", r, ours, theirs))
			}
		}
	}
	return errors.Join(problems...)
}

// mirroredLists has a list for each mirror that the clients read.
var mirroredLists = []struct{ path, mediaType string }{
	{inNamespace + "/configmaps", runtime.ContentTypeProtobuf},
	{inNamespace + "/configmaps", runtime.ContentTypeJSON},
	{"/api/v1/pods", runtime.ContentTypeProtobuf},
	{convertedWidgets, runtime.ContentTypeJSON},
}

// checkMirrors returns nil if mirrors serve new lists. A weir that passes everything would satisfy all other checks.
func checkMirrors(ctx context.Context, weir *client.Client) error {
	var problems []error
	for _, list := range mirroredLists {
		response, err := weir.WithAccept(list.mediaType).Send(ctx, client.Request{Path: list.path + "?resourceVersion=0"})
		if err == nil && (response.Status != http.StatusOK || !client.FromMirror(response.Header)) {
			err = fmt.Errorf("status %d, answered by %q", response.Status, response.Header.Get(client.AnsweredByHeader))
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("%s as %s: %w", list.path, list.mediaType, err))
		}
	}
	return errors.Join(problems...)
}
