// The loads of the weights subcommand that read Events, which have no watch cache. They use JSON, as most job runners do.

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/fakeevents"
)

const (
	// scannedNamespace holds scannedEvents. The other loads write their Events elsewhere.
	scannedNamespace = "scanned"
	scannedEvents    = 2_000
	decodingWatches  = 100
)

var (
	scanRound   = requestPace{16, 1, 125 * time.Millisecond}
	decodeRound = requestPace{40, 1, 50 * time.Millisecond}
)

func (b *testbed) storeScannedEvents(ctx context.Context) error {
	store, err := fakeevents.OpenStore(ctx, b.Cluster)
	if err != nil {
		return err
	}
	defer store.Close()
	return errors.Join(
		b.create(ctx, "/api/v1/namespaces", corev1.Namespace{ObjectMeta: named(scannedNamespace)}),
		storeEvents(ctx, store, scannedNamespace, scannedEvents),
	)
}

func (l *weightLoads) listEventsOfPod(ctx context.Context, n int) error {
	_, list, err := listEvents(ctx, l.json, fakeevents.OfPod(scannedNamespace, pastJob(n)))
	if err == nil && len(list.Items) != eventsOfPod {
		err = fmt.Errorf("a pod has %d Events", len(list.Items))
	}
	return err
}

// startWatchOfEvents reads a streaming list of one pod's Events up to its bookmark, which follows the whole namespace.
func (l *weightLoads) startWatchOfEvents(ctx context.Context, n int) error {
	watch, err := openWatch(ctx, l.json, fakeevents.OfPod(scannedNamespace, pastJob(n))+"&"+withInitialEvents, nil, nil)
	if err != nil {
		return err
	}
	defer watch.Body.Close()
	for events := 0; ; events++ {
		switch kind, _, err := watch.next(); {
		case kind == "BOOKMARK" && events == eventsOfPod:
			return nil
		case kind != "ADDED":
			return fmt.Errorf("the watch of a pod's Events, after %d: %q, %v", events, kind, err)
		}
	}
}

// weighDecodedEvent writes Events first without watches, and then with watches that select none of them.
func (m *weightMeter) weighDecodedEvent(ctx context.Context, l *weightLoads) float64 {
	writes := paced(ctx, decodeRound, l.createEvent)
	unwatched := m.apiserverTime(ctx, writes)
	watching, disconnect := context.WithCancel(ctx)
	defer disconnect()
	_, list, err := listEvents(ctx, l.json, fakeevents.Path(variedNamespace)+"?limit=1")
	m.fail(err)
	for n := range decodingWatches {
		path := fakeevents.OfPod(variedNamespace, pastJob(n)) + "&watch=true&resourceVersion=" + list.Metadata.ResourceVersion
		watch, err := openWatch(watching, l.json, path, nil, nil)
		if err != nil {
			m.fail(err)
			return 0
		}
		go watch.hold()
	}
	return (m.apiserverTime(ctx, writes) - unwatched) / float64(decodeRound.count*decodingWatches)
}
