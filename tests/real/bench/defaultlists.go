// The list rows of the defaults subcommand.

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	// writesPerList are those of 0.3 s at 20 writes a second. Each spoils a cached segment.
	writesPerList = 6
	listRounds    = 24
	// apiserverEvery is the number of rounds for each list at the apiserver.
	apiserverEvery = 3
	// ingestPause lets a write reach every process, so that its cost falls outside the lists. A shard node reports
	// its frontier after at most 25 ms.
	ingestPause = 35 * time.Millisecond
)

type listMode int

const (
	plainList listMode = iota
	// firstList is one list with gzip, of which nothing is cached.
	firstList
	gzipList
	streamingList
)

// defaultList is a row in which each side lists after the same writes to random pods.
type defaultList struct {
	collection string
	// change writes the pod with this number, and returns its resourceVersion.
	change func(r *rowRun, ctx context.Context, number int) (string, error)
	accept string
	mode   listMode
}

func (r *rowRun) writeLikePod(ctx context.Context, number int) (string, error) {
	return r.write(ctx, "pods", number)
}

func (l defaultList) measure(ctx context.Context, r *rowRun) error {
	r.awaitMirrors(ctx, l.collection, l.accept)
	clients := map[*tally]*client.Client{}
	for _, t := range r.live() {
		if t.floor == nil {
			clients[t] = newClient(t.endpoint, cluster.AdminToken).WithAccept(l.accept)
			defer clients[t].Close()
		}
	}
	floors := r.connectFloors(ctx)
	warmUp, rounds := l, listRounds
	if l.mode == firstList {
		warmUp.mode, rounds = plainList, 1
	}
	body, err := warmUp.round(ctx, r, clients, true)
	if err != nil {
		return err
	}
	floors.warmUp(body)
	return r.afterWarmUp(ctx, rounds, func(rounds int) error {
		for n := range rounds {
			body, err := l.round(ctx, r, clients, n%apiserverEvery == 0)
			if err != nil {
				return err
			}
			floors.takeTurns(body)
		}
		return nil
	})
}

// round writes, lists at each server, and returns the last weir's body as it was sent, unless that weir failed. The items of
// every list must equal those of the first.
func (l defaultList) round(ctx context.Context, r *rowRun, clients map[*tally]*client.Client, withAPIServer bool) (_ []byte, err error) {
	var version string
	for range writesPerList {
		if version, err = l.change(r, ctx, rand.IntN(r.bed.pods)); err != nil {
			return nil, err
		}
	}
	if err := sleep(ctx, ingestPause); err != nil {
		return nil, err
	}
	var want uint32
	var sent bytes.Buffer
	sides := slices.DeleteFunc(r.live(), func(t *tally) bool { return t.floor != nil || t.weir == nil && !withAPIServer })
	// The apiserver is the reference and goes first. The others have no fixed place, since one side's work can slow the next.
	if first := slices.IndexFunc(sides, func(t *tally) bool { return t.weir != nil }); first >= 0 {
		weirs := sides[first:]
		rand.Shuffle(len(weirs), func(a, b int) { weirs[a], weirs[b] = weirs[b], weirs[a] })
	}
	for n, t := range sides {
		var got uint32
		sent.Reset()
		settle([]*tally{t}, settleLimit)
		t.loopbackBytes -= loopbackBytes()
		t.fail(meterSides([]*tally{t}, whileServing, func() (err error) {
			got, err = l.read(ctx, t, clients[t], version, &sent)
			return err
		}))
		t.loopbackBytes += loopbackBytes()
		t.responses++
		t.wireBytes += sent.Len()
		if t.weir == nil || t.void != nil {
			sent.Reset()
		}
		if n == 0 {
			want = got
		} else if got != want {
			t.fail(fmt.Errorf("the items at resourceVersion %s differ from another side's", version))
		}
	}
	return sent.Bytes(), ctx.Err()
}

// read returns a checksum of the items, and copies the undecoded body to sent.
func (l defaultList) read(ctx context.Context, t *tally, c *client.Client, version string, sent io.Writer) (uint32, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	query, header := "resourceVersionMatch=NotOlderThan&resourceVersion="+version, withGzip(l.accept)
	switch l.mode {
	case plainList:
		header = nil
	case streamingList:
		query = streamingQuery
	}
	response, err := open(ctx, c, l.collection+"?"+query, header)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	response.Body = io.NopCloser(io.TeeReader(response.Body, sent))
	body, err := decoded(response, nil)
	if err = cmp.Or(t.checkSource(response.Header), err); err != nil {
		return 0, err
	}
	if l.mode == streamingList {
		_, sum, err := newEventReader(body, l.accept).readInitial()
		return sum, err
	}
	var page bytes.Buffer
	if _, err := page.ReadFrom(body); err != nil {
		return 0, err
	}
	items, err := listItems(page.Bytes(), l.accept)
	// A custom resource has the list's own resourceVersion behind its items.
	items, _, _ = bytes.Cut(items, []byte(`"kind":"WorkloadList"`))
	return crc32.ChecksumIEEE(items), err
}

// listItems returns the bytes of a list that follow its metadata. An empty list is an error.
func listItems(page []byte, accept string) (items []byte, err error) {
	if accept == client.Protobuf {
		envelope, err := client.OpenEnvelope(page)
		if err != nil {
			return nil, err
		}
		if _, _, metadata := protowire.ConsumeField(envelope.Raw); metadata > 0 {
			items = envelope.Raw[metadata:]
		}
	} else {
		_, items, _ = bytes.Cut(page, []byte(`"items":[{`))
	}
	if len(items) == 0 {
		return nil, fmt.Errorf("the list has no items: %q", client.Excerpt(page))
	}
	return items, nil
}

// loopbackBytes returns the bytes that all processes have sent over loopback, with their TCP headers.
func loopbackBytes() (sent int) {
	text, _ := os.ReadFile("/sys/class/net/lo/statistics/tx_bytes")
	_, _ = fmt.Sscan(string(text), &sent) // 0 leaves the figure out
	return sent
}
