// The weights subcommand: the CPU time of each kind of work that an apiserver's metrics count. `weir advise` includes the result.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

// weights are microseconds of CPU time. Their reader is forecast/src/metrics/weights.rs, which explains each.
type weights struct {
	MeasuredOn string           `json:"measuredOn"`
	APIServer  apiserverWeights `json:"apiserver"`
	Weir       weirWeights      `json:"weir"`
}

type apiserverWeights struct {
	IdleSecond         float64     `json:"idleSecond"`
	ScrapedMiB         float64     `json:"scrapedMib"`
	Delivery           sizedWeight `json:"delivery"`
	CompressedDelivery sizedWeight `json:"compressedDelivery"`
	InitialEvent       sizedWeight `json:"initialEvent"`
	SkippedObject      float64     `json:"skippedObject"`
	ListedObject       float64     `json:"listedObject"`
	ScannedByList      float64     `json:"scannedByList"`
	ScannedByWatch     float64     `json:"scannedByWatch"`
	DecodedByWatch     float64     `json:"decodedByWatch"`
	Watch              float64     `json:"watch"`
	List               float64     `json:"list"`
	Get                float64     `json:"get"`
	LeaseWrite         float64     `json:"leaseWrite"`
	EventWrite         float64     `json:"eventWrite"`
	PodWrite           float64     `json:"podWrite"`
	OtherWrite         float64     `json:"otherWrite"`
	Token              float64     `json:"token"`
	Review             float64     `json:"review"`
}

type weirWeights struct {
	IdleSecond float64 `json:"idleSecond"`
	// IdleRequests is not a time, but the requests that an idle weir sends in a second.
	IdleRequests  float64     `json:"idleRequests"`
	Delivery      sizedWeight `json:"delivery"`
	InitialEvent  float64     `json:"initialEvent"`
	Watch         float64     `json:"watch"`
	PassedRequest float64     `json:"passedRequest"`
	Change        float64     `json:"change"`
	Connection    float64     `json:"connection"`
}

// sizedWeight is the cost of an event, which grows with its size.
type sizedWeight struct {
	Each   float64 `json:"each"`
	PerKiB float64 `json:"perKib"`
}

// eventCost is the measured cost of one event of some size.
type eventCost struct{ microseconds, kibibytes float64 }

// lineThrough returns the weight that gives both costs, as far as it can without a negative part.
func lineThrough(small, large eventCost) sizedWeight {
	perKiB := max(0, (large.microseconds-small.microseconds)/(large.kibibytes-small.kibibytes))
	perKiB = min(perKiB, small.microseconds/small.kibibytes)
	return sizedWeight{Each: hundredths(small.microseconds - perKiB*small.kibibytes), PerKiB: hundredths(perKiB)}
}

// hundredths rounds a weight. Noise can make a small one negative.
func hundredths(value float64) float64 { return math.Round(max(0, value)*100) / 100 }

func runWeights(ctx context.Context, s settings) error {
	// The weights are those of reads from a mirror. `weir advise` adds the cost of direct reads itself.
	cluster.DisableDirectReads()
	began := time.Now()
	user := strings.Join([]string{weightsUser, weightsUser, weightsUser}, ",")
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, Users: []string{user}}
	return withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		direct, err := newWeightLoads(b.upstream.endpoint)
		if err != nil {
			return err
		}
		version, err := direct.fill(ctx, b)
		if err != nil {
			return fmt.Errorf("fill the cluster: %w", err)
		}
		w := weights{MeasuredOn: fmt.Sprintf("%s; kube-apiserver %s", currentConditions(), version.GitVersion)}
		meter, err := newWeightMeter(ctx, b.A)
		if err != nil {
			return err
		}
		w.APIServer = meter.weighAPIServer(ctx, direct)
		if meter.err != nil {
			return meter.err
		}
		if w.Weir, err = meter.weighWeir(ctx, b); err != nil {
			return err
		}
		fmt.Printf("%+v\nIt took %.0f s.\n", w, time.Since(began).Seconds())
		minor, err := strconv.Atoi(strings.TrimSuffix(version.Minor, "+"))
		if err != nil {
			return fmt.Errorf("the apiserver's minor version: %w", err)
		}
		return saveWeights(os.Getenv("WEIGHTS_FILE"), minor, w)
	})
}

// weighAPIServer measures the requests first, since the larger loads have their costs subtracted.
func (m *weightMeter) weighAPIServer(ctx context.Context, l *weightLoads) apiserverWeights {
	each := func(request weighedRequest) float64 {
		return hundredths(m.apiserverTime(ctx, paced(ctx, requestRound, request)) / float64(requestRound.count))
	}
	w := apiserverWeights{
		IdleSecond: hundredths(m.idleCores * 1e6), ScrapedMiB: hundredths(m.scrapedMiB),
		Get: each(l.getPod), List: each(l.listOnePod),
		LeaseWrite: each(l.renewLease), EventWrite: each(l.createEvent), PodWrite: each(l.patchPodStatus),
		OtherWrite: each(l.changeSlice(1)), Token: each(l.createToken), Review: each(l.reviewAccess),
	}
	closedWatch := each(l.streamOnePod)
	// perObject is the cost of a read beyond that of its request, for each of its objects.
	perObject := func(round requestPace, read weighedRequest, request float64, objects int) float64 {
		return (m.apiserverTime(ctx, paced(ctx, round, read))/float64(round.count) - request) / float64(objects)
	}
	initialEvent := func(path string, objects int) eventCost {
		microseconds := perObject(listRound, l.streamAll(path), closedWatch, objects)
		return eventCost{max(0, microseconds), m.lastEventKiB}
	}
	w.InitialEvent = lineThrough(initialEvent(weighedServices, weighedServiceCount), initialEvent(variedPods, weighedPodCount))
	w.SkippedObject = hundredths(perObject(requestRound, l.streamNoService, closedWatch, weighedServiceCount))
	w.ListedObject = hundredths(perObject(listRound, l.listAll, 2*w.List, weighedServiceCount+weighedPodCount))
	w.ScannedByList = hundredths(perObject(scanRound, l.listEventsOfPod, w.List, scannedEvents))
	w.ScannedByWatch = hundredths(perObject(scanRound, l.startWatchOfEvents, closedWatch, scannedEvents))
	w.DecodedByWatch = hundredths(m.weighDecodedEvent(ctx, l))
	w.Delivery = m.weighDeliveries(ctx, l, l, m.apiserverTime)
	w.CompressedDelivery = m.weighCompressedDeliveries(ctx, l, w.OtherWrite)
	// These come last, since they enlarge the heap.
	held, closeAll := context.WithTimeout(ctx, loadTimeout)
	defer closeAll()
	w.Watch = each(l.holdWatch(held))
	return w
}

// weighWeir starts one weir process, and sends it the same loads.
func (m *weightMeter) weighWeir(ctx context.Context, b *testbed) (weirWeights, error) {
	target := b.startWeirTarget(ctx, serveSide, []string{"pods", "services", slicesName})
	if target.startErr != nil {
		return weirWeights{}, target.startErr
	}
	defer target.stop()
	direct, errDirect := newWeightLoads(b.upstream.endpoint)
	l, errWeir := newWeightLoads(target.endpoint)
	if err := errors.Join(errDirect, errWeir); err != nil {
		return weirWeights{}, err
	}
	if err := l.awaitMirrors(ctx); err != nil {
		return weirWeights{}, err
	}
	idleCores, idleRequests := m.weirIdle(ctx, target.pids)
	weirTime := func(_ context.Context, load func() error) float64 { return m.processTime(target.pids, idleCores, load) }
	each := func(round requestPace, request weighedRequest) float64 {
		return weirTime(ctx, paced(ctx, round, request)) / float64(round.count)
	}
	w := weirWeights{
		IdleSecond: hundredths(idleCores * 1e6), IdleRequests: hundredths(idleRequests),
		Watch: hundredths(each(requestRound, l.streamOnePod)), PassedRequest: hundredths(each(requestRound, l.createEvent)),
		Change: hundredths(each(requestRound, direct.changeSlice(1))), Connection: hundredths(each(checkRound, l.checkAsForwarder)),
	}
	w.InitialEvent = hundredths((each(listRound, l.streamAll(weighedServices)) - w.Watch) / weighedServiceCount)
	w.Delivery = m.weighDeliveries(ctx, direct, l, weirTime)
	return w, m.err
}

// weighDeliveries changes a small and a large EndpointSlice, first without watchers and then with them.
func (m *weightMeter) weighDeliveries(ctx context.Context, writer, reader *weightLoads, timeOf func(context.Context, func() error) float64) sizedWeight {
	sizes := [2]int{1, largeSliceFactor}
	var unwatched [2]float64
	for n, size := range sizes {
		unwatched[n] = timeOf(ctx, paced(ctx, changeRound, writer.changeSlice(size)))
	}
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	watchers, err := reader.startWatchers(ctx)
	if err != nil {
		m.fail(err)
		return sizedWeight{}
	}
	deliveries := int64(changeRound.count * weighedWatchers)
	var costs [2]eventCost
	for n, size := range sizes {
		var bytes int64 // of the last round
		watched := timeOf(ctx, func() error {
			before := watchers.status()
			if err := paced(ctx, changeRound, writer.changeSlice(size))(); err != nil {
				return err
			}
			err := awaitEvents(ctx, watchers, before.Events+deliveries)
			bytes = watchers.status().Bytes - before.Bytes
			return err
		})
		costs[n] = eventCost{max(0, watched-unwatched[n]) / float64(deliveries), float64(bytes) / float64(deliveries) / 1024}
	}
	return lineThrough(costs[0], costs[1])
}

// weighCompressedDeliveries is like weighDeliveries. The apiserver's metrics give the events' size before compression.
func (m *weightMeter) weighCompressedDeliveries(ctx context.Context, l *weightLoads, write float64) sizedWeight {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	m.fail(l.startCompressedWatchers(ctx))
	var costs [2]eventCost
	for n, size := range [2]int{1, largeSliceFactor} {
		watched := m.apiserverTime(ctx, func() error {
			return errors.Join(paced(ctx, changeRound, l.changeSlice(size))(), sleep(ctx, changeRound.interval))
		})
		costs[n] = eventCost{max(0, watched/float64(changeRound.count)-write) / weighedWatchers, m.lastEventKiB}
	}
	return lineThrough(costs[0], costs[1])
}

// saveWeights replaces the weights of one minor release in the file, if one is named.
func saveWeights(file string, minor int, w weights) error {
	if file == "" {
		return nil
	}
	releases := map[int]weights{}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &releases)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("WEIGHTS_FILE: %w", err)
	}
	releases[minor] = w
	if text, err = json.MarshalIndent(releases, "", "  "); err != nil {
		return err
	}
	return os.WriteFile(file, append(text, '\n'), 0o644)
}
