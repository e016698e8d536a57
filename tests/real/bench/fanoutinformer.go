// One client of the watch row of the defaults subcommand.

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
)

const maxResumes = 50 // of one informer

// pacedCounts are the totals of one side's informers.
type pacedCounts struct {
	events, resumed atomic.Int64
	// These leave out resumed watches, which the apiserver does not compress.
	firstWatchEvents, firstWatchBytes atomic.Int64
}

// pacedInformer reads the EndpointSlices with a streaming list, and times their events.
type pacedInformer struct {
	side   *target
	client *client.Client
	counts *pacedCounts
	// onSynced is called at the end of the initial events.
	onSynced func()
	// delays has the time from the start of each write until its event.
	delays latencies
	// lastEvent is nil during the initial events.
	lastEvent []byte
	resumes   int
}

// run watches until ctx ends. The apiserver ends the watches that fall behind, and those are resumed. A watch that weir
// ends is an error.
func (i *pacedInformer) run(ctx context.Context) error {
	defer i.client.Close()
	err := i.watch(ctx, streamingQuery, func(bytes int) { i.counts.firstWatchBytes.Add(int64(bytes)) })
	for errors.Is(err, io.EOF) && i.side.weir == nil && i.lastEvent != nil && i.resumes < maxResumes {
		err = i.resume(ctx)
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("a watch ended after %d resumes: %w", i.resumes, err)
}

func (i *pacedInformer) resume(ctx context.Context) error {
	frame, errFrame := client.ReadFrame(bytes.NewReader(i.lastEvent))
	object, errMeta := frame.Meta()
	if err := cmp.Or(errFrame, errMeta); err != nil {
		return err
	}
	i.resumes++
	i.counts.resumed.Add(1)
	return i.watch(ctx, "watch=1&allowWatchBookmarks=true&resourceVersion="+object.ResourceVersion, nil)
}

// watch reads one response, and returns io.EOF at its clean end.
func (i *pacedInformer) watch(ctx context.Context, query string, count func(bytes int)) error {
	response, err := openWatch(ctx, i.client, allSlices+"?"+kubeProxySelector+"&"+query, withGzip(client.Protobuf), count)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if err := i.side.checkSource(response.Header); err != nil {
		return err
	}
	for {
		_, frame, err := response.next()
		if err != nil {
			return err
		}
		i.record(frame)
	}
}

func (i *pacedInformer) record(frame []byte) {
	if i.lastEvent == nil {
		if bytes.Contains(frame, []byte(metav1.InitialEventsAnnotationKey)) {
			i.lastEvent = bytes.Clone(frame)
			i.onSynced()
		}
		return
	}
	_, rest, found := bytes.Cut(frame, []byte(sentMark))
	if !found {
		return
	}
	digits, _, _ := bytes.Cut(rest, []byte("\n"))
	sent, _ := strconv.ParseInt(string(digits), 10, 64)
	i.delays = append(i.delays, time.Since(time.Unix(0, sent)))
	i.lastEvent = append(i.lastEvent[:0], frame...)
	if i.resumes == 0 {
		i.counts.firstWatchEvents.Add(1)
	}
	i.counts.events.Add(1)
}
