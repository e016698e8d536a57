// The list rows of the cpu subcommand.

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// ingestPause lets a write reach every process, so that its cost falls outside the lists. A shard node reports
// its frontier after at most 25 ms.
const ingestPause = 35 * time.Millisecond

// listing is a row of lists. A round is one write, so that no response can be reused, and one list on each side.
type listing struct {
	resource string
	query    string
	accept   string // "" for JSON
	paged    bool
	rounds   int
	// apiserverEvery is the number of rounds for each list at the apiserver, whose lists take most of the time.
	apiserverEvery int
}

// listRun holds the connections and buffers of a row of lists.
type listRun struct {
	listing
	*rowRun
	clients map[*tally]*client.Client
	floors  *listFloors
	// body is the last response as it was sent, with all its pages.
	body     bytes.Buffer
	pageEnds []int
}

func (l listing) measure(ctx context.Context, r *rowRun) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l.accept = cmp.Or(l.accept, "application/json")
	r.awaitMirrors(ctx, l.resource, l.accept)
	run := &listRun{listing: l, rowRun: r, clients: map[*tally]*client.Client{}, floors: r.connectFloors(ctx)}
	for _, t := range r.live() {
		if t.floor == nil {
			c := newClient(t.endpoint, cluster.AdminToken).WithAccept(l.accept)
			defer c.Close()
			run.clients[t] = c
			_, err := get(ctx, c, "/api/v1/"+l.resource+"?resourceVersion=1&resourceVersionMatch=NotOlderThan&limit=1", nil)
			t.fail(err)
		}
	}
	if err := run.round(ctx, 0, false); err != nil {
		return err
	}
	return r.afterWarmUp(ctx, l.rounds, func(rounds int) error {
		for n := range rounds {
			if err := run.round(ctx, n, n%l.apiserverEvery == 0); err != nil {
				return err
			}
		}
		return nil
	})
}

// round lists at the apiserver, then at the weirs in a rotating order, and then at the floors. The items of
// every server's list must equal those of the first.
func (l *listRun) round(ctx context.Context, number int, withAPIServer bool) error {
	version, err := l.write(ctx, l.resource, 0)
	if err = cmp.Or(err, sleep(ctx, ingestPause)); err != nil {
		return err
	}
	servers := slices.DeleteFunc(l.live(), func(t *tally) bool { return t.weir == nil })
	if len(servers) > 0 {
		servers = slices.Concat(servers[number%len(servers):], servers[:number%len(servers)])
	}
	if apiserver := l.tally(apiserverSide); withAPIServer && apiserver.void == nil {
		servers = slices.Insert(servers, 0, apiserver)
	}
	var first *tally
	var want uint32
	var hasBody bool
	for _, t := range servers {
		got, err := l.meterList(ctx, t, version)
		if err == nil && first == nil {
			first, want = t, got
		} else if err == nil && got != want {
			err = fmt.Errorf("the items differ from those of the side %q", first.name)
		}
		t.fail(err)
		hasBody = err == nil
	}
	if hasBody {
		l.floors.takeTurns(l.body.Bytes())
	}
	return ctx.Err()
}

// meterList lists at a server, and returns a checksum of the items.
func (l *listRun) meterList(ctx context.Context, t *tally, version string) (uint32, error) {
	settle([]*tally{t}, settleLimit)
	if err := meterSides([]*tally{t}, whileServing, func() error { return l.fetch(ctx, t, version) }); err != nil {
		return 0, err
	}
	t.responses++
	l.bytesEach = l.body.Len()
	return l.checksum()
}

var continueField = regexp.MustCompile(`"continue":"([^"]+)"`)

// fetch reads a list that is not older than version into body.
func (l *listRun) fetch(ctx context.Context, t *tally, version string) error {
	l.body.Reset()
	l.pageEnds = l.pageEnds[:0]
	for position := "resourceVersionMatch=NotOlderThan&resourceVersion=" + version; ; {
		start := l.body.Len()
		if err := l.fetchPage(ctx, t, position); err != nil || !l.paged {
			return err
		}
		head, _, _ := bytes.Cut(l.body.Bytes()[start:], itemsField)
		token := continueField.FindSubmatch(head)
		if token == nil {
			return nil
		}
		position = "continue=" + url.QueryEscape(string(token[1]))
	}
}

func (l *listRun) fetchPage(ctx context.Context, t *tally, position string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	path := "/api/v1/" + l.resource + "?" + position
	if l.query != "" {
		path += "&" + l.query
	}
	if l.paged {
		path += fmt.Sprint("&limit=", pageSize)
	}
	response, err := open(ctx, l.clients[t], path, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = l.body.ReadFrom(response.Body)
	l.pageEnds = append(l.pageEnds, l.body.Len())
	return cmp.Or(err, t.checkSource(response.Header))
}

// checksum covers the items of all pages of body. The lists' own metadata may differ between servers.
func (l *listRun) checksum() (total uint32, err error) {
	start := 0
	for _, end := range l.pageEnds {
		items, err := listItems(l.body.Bytes()[start:end], l.accept)
		if err != nil {
			return 0, err
		}
		total, start = crc32.Update(total, crc32.IEEETable, items), end
	}
	return total, nil
}

var itemsField = []byte(`"items":[{`)

// listItems returns the bytes of a list of a built-in resource that follow its metadata. An empty list is an error.
func listItems(page []byte, accept string) (items []byte, err error) {
	if strings.HasPrefix(accept, client.Protobuf) {
		envelope, err := client.OpenEnvelope(page)
		if err != nil {
			return nil, err
		}
		if _, _, metadata := protowire.ConsumeField(envelope.Raw); metadata > 0 {
			items = envelope.Raw[metadata:]
		}
	} else if accept == tableMediaType {
		items = rowObjects(page)
	} else {
		_, items, _ = bytes.Cut(page, itemsField)
	}
	if len(items) == 0 {
		return nil, fmt.Errorf("the list has no items: %q", client.Excerpt(page))
	}
	return items, nil
}

// rowObjects returns the objects of a Table's rows. The cells are left out, because some follow the clock.
func rowObjects(table []byte) (objects []byte) {
	for row := range bytes.SplitSeq(table, []byte(`{"cells":[`)) {
		_, object, _ := bytes.Cut(row, []byte(`"object":{`))
		objects = append(objects, object...)
	}
	return objects
}
