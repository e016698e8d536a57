// Comparing responses that may still be open.

package corpus

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

// readerPair is the same request at upstream and at weir.
type readerPair struct{ want, got *compare.Reader }

// awaitMatch checks the responses once both have ended or fallen silent. While they differ and a watch is open, it
// waits for what may only be late, until the timeout.
func (r readerPair) awaitMatch(silence, timeout time.Duration, check func(want, got compare.Response) error) (difference error) {
	_ = wait.Within(timeout, func() error {
		mayChange := r.want.IsOpen() || r.got.IsOpen()
		want, wantErr := r.want.Await(silence)
		got, gotErr := r.got.Await(silence)
		if difference = errors.Join(wantErr, gotErr); difference != nil {
			return nil
		}
		if difference = check(want, got); mayChange && (want.IsStream || got.IsStream) {
			return difference
		}
		return nil
	})
	return difference
}

// columns matches a Table's column definitions. kube-apiserver sends them in a watch's first event, and again
// in later events whose encoding it reuses from another watch.
var columns = regexp.MustCompile(`"columnDefinitions":\[.*?\],"rows":`)

func normalizeStream(response compare.Response) compare.Normalized {
	normal := compare.Normalize(response, 0)
	for i := 1; i < len(normal.Events); i++ {
		normal.Events[i] = columns.ReplaceAllString(normal.Events[i], `"columnDefinitions":null,"rows":`)
	}
	return normal
}

// check describes how the two watches differ so far.
func (o *watchPair) check(upstream, weir compare.Response) error {
	want, got := normalizeStream(upstream), normalizeStream(weir)
	o.events = len(want.Events)
	if o.hasInitialEvents {
		var err error
		if want.Events, err = finalState(want.Events); err == nil {
			got.Events, err = finalState(got.Events)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", o.row, err)
		}
	}
	by := weir.Header.Get(client.AnsweredByHeader)
	if problems := compare.Differences(want, got); len(problems) > 0 {
		return fmt.Errorf("%s (%s)\n%s", o.row, by, strings.Join(problems, "\n"))
	}
	if o.want.IsOpen() != o.got.IsOpen() {
		return fmt.Errorf("%s (%s): only one of the watches is open; weir's: %v", o.row, by, o.got.IsOpen())
	}
	if o.isWronglyForwarded(upstream) {
		return fmt.Errorf("%s: answered by %q", o.row, by)
	}
	return nil
}

// isWronglyForwarded reports whether weir forwarded a watch that a mirror had to serve.
func (o *watchPair) isWronglyForwarded(upstream compare.Response) bool {
	if plane.Weir.Plain || client.FromMirror(o.got.Header) {
		return false
	}
	kind, isKnown := compare.KindOf(upstream)
	return isKnown && projectionOfKind(kind).hasMirror(compare.Request{Path: o.row.path})
}

// finalState returns a client's final state after the events. It fails if an existing object is added, or a missing
// one is modified or deleted.
func finalState(events []string) ([]string, error) {
	objects := map[string]string{}
	var order []string
	for _, text := range events {
		var event struct {
			Type   string
			Object json.RawMessage
		}
		if err := json.Unmarshal([]byte(text), &event); err != nil {
			return nil, err
		}
		object, err := client.ParseObject(event.Object)
		if err != nil {
			return nil, err
		}
		key := object.Metadata.Namespace + "/" + object.Metadata.Name
		_, exists := objects[key]
		if event.Type != "BOOKMARK" && (event.Type == "ADDED") == exists {
			return nil, fmt.Errorf("%s of %s, which exists: %v", event.Type, key, exists)
		}
		switch event.Type {
		case "ADDED", "MODIFIED":
			objects[key] = string(event.Object)
		case "DELETED":
			delete(objects, key)
		default:
			order = append(order, text)
		}
	}
	for key, object := range objects {
		order = append(order, key+" "+object)
	}
	slices.Sort(order)
	return order, nil
}
