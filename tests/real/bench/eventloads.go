// The writes, lists and watches of the events subcommand.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/fakeevents"
)

const (
	listedNamespace, watchedNamespace = "listed", "watched"
	// polledPods are starting at a time.
	polledPods = 12
	// watchedPods get all new Events.
	watchedPods = 200
	// listsWarmUp gives each polled pod its first list, and makes the runner a poller.
	listsWarmUp = 3 * time.Second
	// The watches open one after another within watchesSpread, and then stay for watchesTime.
	watchesSpread = 12 * time.Second
	watchesTime   = 20 * time.Second
)

// eventWrites are so many new Events a second in a namespace. Without one they change another object, so that the revision advances.
type eventWrites struct {
	rate      int
	namespace string
}

var (
	noEvents   = eventWrites{rate: 5}
	fewEvents  = eventWrites{5, listedNamespace}
	manyEvents = eventWrites{20, watchedNamespace}
)

// steadily returns the pace of so many requests a second.
func steadily(rate int, duration time.Duration) requestPace {
	interval := time.Second / time.Duration(rate)
	return requestPace{max(1, int(duration/interval)), 1, interval}
}

// write takes the whole duration.
func (r *eventsRun) write(ctx context.Context, w eventWrites, duration time.Duration) error {
	end, pace, first := time.Now().Add(duration), steadily(w.rate, duration), r.serial+1
	r.serial += pace.count
	err := paced(ctx, pace, func(ctx context.Context, n int) (err error) {
		if w.namespace == "" {
			_, err = annotate(ctx, r.admin, "/api/v1/namespaces/"+listedNamespace)
		} else {
			event := fakeevents.New(w.namespace, pastJob(n%scale(r.settings, watchedPods)), first+n)
			_, err = post(ctx, r.admin, fakeevents.Path(w.namespace), event)
		}
		return err
	})()
	return errors.Join(err, sleep(ctx, time.Until(end)))
}

// whileWriting runs read beside writes of that duration.
func (r *eventsRun) whileWriting(ctx context.Context, w eventWrites, duration time.Duration, read func() error) error {
	var both errgroup.Group
	both.Go(func() error { return r.write(ctx, w, duration) })
	both.Go(read)
	return both.Wait()
}

// eventReads are the reads of a row.
type eventReads interface {
	// reset precedes each turn, while no weir runs.
	reset(ctx context.Context, r *eventsRun) error
	// warmUp returns the load to measure.
	warmUp(ctx context.Context, r *eventsRun, runner *client.Client, w eventWrites) (eventLoad, error)
}

type eventLoad struct {
	// run writes too, for the time in writing.
	run     func(*samples) error
	writing time.Duration
	// divisor is the number of reads among which the cost is divided.
	divisor int
}

// podLists list the Events of each polled pod in turn.
type podLists struct {
	rate int
	// isResumed asks for a list that is not older than the pod's last one.
	isResumed bool
}

// A turn adds too few Events to matter.
func (podLists) reset(context.Context, *eventsRun) error { return nil }

func (l podLists) warmUp(ctx context.Context, r *eventsRun, runner *client.Client, w eventWrites) (eventLoad, error) {
	var revisions sync.Map
	poll := func(duration time.Duration, outcomes *samples) error {
		return r.whileWriting(ctx, w, duration, func() error {
			return sendOpenLoop(ctx, steadily(l.rate, duration).offsets(), func(n int, due time.Time) {
				pod := pastJob(n % polledPods)
				path := fakeevents.OfPod(listedNamespace, pod)
				if last, isListed := revisions.Load(pod); isListed && l.isResumed {
					path += notOlderThan(last.(string))
				}
				header, list, err := listEvents(ctx, runner, path)
				if err == nil && len(list.Items) < eventsOfPod {
					err = fmt.Errorf("a pod has %d Events", len(list.Items))
				}
				outcomes.record(due, header, err)
				revisions.Store(pod, list.Metadata.ResourceVersion)
			})
		})
	}
	first := newSamples()
	err := errors.Join(poll(listsWarmUp, first), first.err("warm-up"))
	duration := scale(r.settings, eventsSample)
	return eventLoad{func(outcomes *samples) error { return poll(duration, outcomes) }, duration, steadily(l.rate, duration).count}, err
}

func notOlderThan(revision string) string {
	return "&resourceVersionMatch=NotOlderThan&resourceVersion=" + revision
}

// listEvents lists in JSON.
func listEvents(ctx context.Context, runner *client.Client, path string) (http.Header, client.List, error) {
	response, err := runner.Write(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, client.List{}, err
	}
	list, err := client.ParseList(response.Body)
	return response.Header, list, err
}

// podWatches are a watch of each pod's Events, without a revision. A watch's wait ends with its first event.
type podWatches struct{}

func (podWatches) reset(ctx context.Context, r *eventsRun) error {
	return storeEvents(ctx, r.store, watchedNamespace, scale(r.settings, watchedEvents))
}

func (podWatches) warmUp(ctx context.Context, r *eventsRun, runner *client.Client, w eventWrites) (eventLoad, error) {
	pods, spread := scale(r.settings, watchedPods), scale(r.settings, watchesSpread)
	duration := spread + scale(r.settings, watchesTime)
	run := func(outcomes *samples) error {
		// The watches stay open until all have had their events.
		watching, cancel := context.WithTimeout(ctx, duration+requestTimeout)
		defer cancel()
		errs := make([]error, pods)
		err := r.whileWriting(ctx, w, duration, func() error {
			return sendOpenLoop(ctx, requestPace{pods, 1, spread / time.Duration(pods)}.offsets(), func(n int, due time.Time) {
				// The writes go to the pods in turn.
				written := (steadily(w.rate, duration).count + pods - 1 - n) / pods
				errs[n] = watchPod(watching, runner, pastJob(n), eventsOfPod+written, func(h http.Header) { outcomes.record(due, h, nil) })
			})
		})
		return cmp.Or(append(errs, err)...)
	}
	_, err := get(ctx, runner, fakeevents.OfPod(watchedNamespace, pastJob(0))+"&resourceVersion=0", nil)
	return eventLoad{run, duration, 1}, err
}

// watchPod returns after count new Events, and leaves the watch open until ctx ends. It calls onFirst at the first of them.
func watchPod(ctx context.Context, runner *client.Client, pod string, count int, onFirst func(http.Header)) error {
	watch, err := openWatch(ctx, runner, fakeevents.OfPod(watchedNamespace, pod)+"&watch=1", nil, nil)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { watch.Body.Close() })
	for n := range count {
		if kind, _, err := watch.next(); kind != "ADDED" {
			return fmt.Errorf("the watch of %s, after %d of %d Events: %q, %v", pod, n, count, kind, err)
		}
		if n == 0 {
			onFirst(watch.Header)
		}
	}
	return nil
}
