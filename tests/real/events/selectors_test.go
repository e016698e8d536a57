// Lists and watches with every field selector, in both API groups and both encodings.

package events

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/fakeevents"
)

const selected = "selected"

// selectorsOf returns selectors that match some of the Events of writeHistory, and some that the group refuses.
func selectorsOf(f form) (supported, refused []string) {
	object, reporter := "involvedObject.", "reportingComponent"
	if f.root == eventsRoot {
		object, reporter = "regarding.", "reportingController"
		refused = []string{"note=x", "source=kubelet", "involvedObject.name=job-1", "reportingComponent=kubelet"}
	} else {
		// Without a component, the source is the reporting one.
		supported = []string{"source=kubelet", "source=scheduler", "source=older", "source=", "source!=kubelet"}
		refused = []string{"message=x", "source.component=kubelet", "regarding.name=job-1", "reportingController=kubelet"}
	}
	for _, term := range []string{
		"kind=Pod", "namespace=" + selected, "name=job-1", "name!=job-1", "uid=" + string(fakeevents.New(selected, "job-1", 0).InvolvedObject.UID),
		"apiVersion=v1", "apiVersion=", "resourceVersion=7", "fieldPath=spec.containers{main}", "fieldPath=", "name=job-1,type=Warning",
	} {
		supported = append(supported, object+term)
	}
	return append(supported, "", reporter+"=scheduler", reporter+"=", "reason=Pulled", "type!=Normal", "metadata.name=scheduled",
		"metadata.namespace="+selected), refused
}

// writeHistory writes Events through both groups, and changes the fields of some. It returns the last revision.
func writeHistory(t *testing.T, direct *client.Client) uint64 {
	var names []string
	for n, vary := range []func(*corev1.Event){
		func(*corev1.Event) {},
		func(e *corev1.Event) { e.Type = corev1.EventTypeWarning },
		func(e *corev1.Event) { e.Source.Component, e.ReportingController = "older", "scheduler" },
		func(e *corev1.Event) { e.Source, e.ReportingController = corev1.EventSource{}, "" },
		func(e *corev1.Event) { e.Source.Component = "" },
		func(e *corev1.Event) { e.InvolvedObject.Kind, e.Reason = "Job", "Completed" },
		func(e *corev1.Event) { e.Message = "<b>\"caf\u00e9\"</b> \u2028 &" },
	} {
		event := fakeevents.New(selected, fmt.Sprint("job-", n%2), n)
		vary(event)
		names = append(names, event.Name)
		write(t, direct, http.MethodPost, fakeevents.Path(selected), event)
	}
	write(t, direct, http.MethodPost, fakeevents.Path("default"), fakeevents.New("default", "job-1", 0))
	write(t, direct, http.MethodPost, eventsProtobuf.path(selected), fields{
		"metadata": fields{"name": "scheduled"}, "eventTime": "2027-01-04T10:00:00.000000Z", "reportingController": "scheduler",
		"reportingInstance": "a", "action": "Binding", "reason": "Scheduled", "type": "Normal",
		"regarding": fields{"kind": "Pod", "namespace": selected, "name": "job-1"},
	})
	patch := func(n int, changes fields) uint64 {
		return write(t, direct, http.MethodPatch, fakeevents.Path(selected)+"/"+names[n], changes)
	}
	patch(0, fields{"count": 2})
	patch(0, fields{"reason": "Swapped", "type": "Warning", "involvedObject": fields{"name": "job-1"}})
	patch(5, fields{"source": nil, "reportingComponent": "scheduler"})
	write(t, direct, http.MethodDelete, fakeevents.Path(selected)+"/"+names[4], nil)
	return patch(0, fields{"reason": "Pulled"})
}

func TestListsAndWatchesEqualTheAPIServers(t *testing.T) {
	direct := admin(t, shared.A.Direct())
	createNamespace(t, direct, selected)
	// The mirrors get this Event from their first list, and all others from their watch.
	first := write(t, direct, http.MethodPost, fakeevents.Path(selected), fakeevents.New(selected, "listed", 0))
	weirs := admins(t, startWeirs(t, allForms...))
	for _, weir := range weirs {
		for _, f := range allForms {
			awaitMirror(t, weir, f, first)
		}
	}
	from := write(t, direct, http.MethodPost, fakeevents.Path(selected), fakeevents.New(selected, "watched", 0))
	last := writeHistory(t, direct)

	// matches has the number of each selector's Events.
	matches := map[form]map[string]int{}
	for _, f := range allForms {
		t.Run("lists of "+f.preload, func(t *testing.T) {
			for _, weir := range weirs {
				awaitMirror(t, weir, f, last)
			}
			matches[f] = compareLists(t, direct, weirs, f, last)
			compareInitialEvents(t, direct, weirs, f)
			compareRefusals(t, direct, weirs, f)
		})
	}
	// The deletions mark the end of each watch.
	write(t, direct, http.MethodDelete, fakeevents.Path(selected), nil)
	for _, f := range allForms {
		t.Run("watches of "+f.preload, func(t *testing.T) {
			// etcd replays only every 100 ms, but then for all open watches.
			references := map[string]*watch{}
			for selector := range matches[f] {
				path := fmt.Sprintf("%s?watch=1&resourceVersion=%d&fieldSelector=%s", f.path(selected), from, url.QueryEscape(selector))
				references[selector] = openWatch(t, direct, f, path)
			}
			for selector, reference := range references {
				want := reference.takeDeletions(t, matches[f][selector], last)
				for _, weir := range weirs {
					openMirroredWatch(t, weir, f, reference.path).expect(t, want)
				}
			}
		})
	}
}

func compareLists(t *testing.T, direct *client.Client, weirs []*client.Client, f form, at uint64) map[string]int {
	exact := fmt.Sprintf("?resourceVersion=%d&resourceVersionMatch=Exact", at)
	matches := map[string]int{}
	supported, _ := selectorsOf(f)
	for _, selector := range supported {
		list := expectSameList(t, direct, weirs, f, f.path(selected)+exact+"&fieldSelector="+url.QueryEscape(selector))
		if matches[selector] = countItems(t, f, list); matches[selector] == 0 {
			t.Fatalf("%q matches no Event", selector)
		}
	}
	for _, path := range []string{
		f.path(selected) + exact + "&fieldSelector=reason%3DNone",
		f.path(selected) + exact + "&limit=3",
		f.path(selected) + exact + "&limit=2&fieldSelector=type%3DNormal",
		f.path(selected) + "?resourceVersion=0",
		// Only a watch cache ignores this limit.
		f.path(selected) + "?resourceVersion=0&limit=3",
		f.path("") + exact + "&fieldSelector=reason%3DPulled",
	} {
		expectSameList(t, direct, weirs, f, path)
	}
	return matches
}

// compareInitialEvents leaves out the bookmark, whose revision may differ.
func compareInitialEvents(t *testing.T, direct *client.Client, weirs []*client.Client, f form) {
	const streaming = "?watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan&resourceVersion=0"
	path := f.path(selected) + streaming + "&fieldSelector=type%3DNormal"
	initialEvents := func(w *watch) []change {
		changes := w.takeUntil(t, func(c change) bool { return c.kind == "BOOKMARK" })
		return changes[:len(changes)-1]
	}
	want := initialEvents(openWatch(t, direct, f, path))
	for _, weir := range weirs {
		if got := initialEvents(openMirroredWatch(t, weir, f, path)); !slices.Equal(got, want) {
			t.Errorf("%s: %s begins with\n%v\nwant\n%v", weir.Endpoint.Name, path, got, want)
		}
	}
}

// compareRefusals accepts any source, since an error has no objects.
func compareRefusals(t *testing.T, direct *client.Client, weirs []*client.Client, f form) {
	_, refused := selectorsOf(f)
	for _, selector := range refused {
		for _, query := range []string{"?resourceVersion=0", "?resourceVersion=0&watch=1&timeoutSeconds=1"} {
			request := client.Request{Path: f.path(selected) + query + "&fieldSelector=" + url.QueryEscape(selector)}
			want := direct.WithAccept(f.accept).Must(t, request)
			if want.Status != http.StatusBadRequest {
				t.Fatalf("the apiserver answers %s with %d", request.Path, want.Status)
			}
			for _, weir := range weirs {
				if got := weir.WithAccept(f.accept).Must(t, request); got.Status != want.Status || !bytes.Equal(got.Body, want.Body) {
					t.Errorf("%s: %s: %d %q, want %d %q", weir.Endpoint.Name, request.Path, got.Status, got.Body, want.Status, want.Body)
				}
			}
		}
	}
}
