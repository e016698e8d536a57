// Counting upstream requests.

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"weir.dev/tests/real/audit"
)

// asked counts a run's upstream requests for Secrets and ConfigMaps.
type asked struct {
	reviews int // access reviews, for any resource
	points  int // empty consistent lists that fetch the revision
	scopes  int // metadata-only lists of one namespace
	wholes  int // metadata-only lists of a whole collection
	catchUp int // catch-up watches
	clients int // the clients' own requests, forwarded or direct

	spaces map[string]map[int64]int // count by namespace and second, without reviews
}

// total returns the number of requests, without reviews.
func (a asked) total() int { return a.points + a.scopes + a.wholes + a.catchUp + a.clients }

// busiest returns the highest request count of any namespace, in total and within one wall-clock second.
func (a asked) busiest() (total, second int) {
	for _, seconds := range a.spaces {
		sum := 0
		for _, n := range seconds {
			sum += n
			second = max(second, n)
		}
		total = max(total, sum)
	}
	return total, second
}

// countRequests reads the audit logs once, after all runs, and attributes the entries to runs by time.
func (p *plane) countRequests(runs []*kubelets) error {
	entries, err := audit.NewLog(p.Instances...).Requests(audit.Filter{Since: runs[0].began})
	if err != nil {
		return err
	}
	for _, k := range runs {
		k.asked.spaces = map[string]map[int64]int{}
		for _, e := range entries {
			if !e.Received.Before(k.began) && e.Received.Before(k.ended) {
				k.asked.take(e, k.agent)
			}
		}
		if err := k.isComplete(); err != nil {
			return err
		}
	}
	return nil
}

// reviewsDuring returns the number of access reviews that the apiservers serve during run.
func (p *plane) reviewsDuring(ctx context.Context, run func() error) (int, error) {
	before, err := p.reviews(ctx)
	if err != nil {
		return 0, err
	}
	if err := run(); err != nil {
		return 0, err
	}
	after, err := p.reviews(ctx)
	return after - before, err
}

func (p *plane) reviews(ctx context.Context) (int, error) {
	sum := 0
	for _, instance := range p.Instances {
		count, err := instance.Reviews(ctx)
		if err != nil {
			return 0, err
		}
		sum += count
	}
	return sum, nil
}

// isComplete returns an error if known requests are missing from the audit logs, which invalidates all
// counts.
func (k *kubelets) isComplete() error {
	if answered := len(k.marks); !k.atWeir && k.asked.clients < answered {
		return fmt.Errorf("%s: the audit logs have %d requests of %d", k.agent, k.asked.clients, answered)
	}
	return nil
}

func (a *asked) take(e audit.Entry, agent string) {
	source := e.Source()
	if e.ObjectRef.Resource != secrets.plural && e.ObjectRef.Resource != configMaps.plural {
		return
	}
	space := e.ObjectRef.Namespace
	switch {
	case source == audit.Client && e.UserAgent == agent:
		a.clients++
	case source == audit.Client:
		return
	case e.Verb == "watch":
		a.catchUp++
	case space == "":
		a.wholes++
	case strings.HasPrefix(space, spacePrefix):
		a.scopes++
	default:
		a.points++
	}
	if strings.HasPrefix(space, spacePrefix) {
		a.count(space, e.Received)
	}
}

func (a *asked) count(space string, at time.Time) {
	if a.spaces[space] == nil {
		a.spaces[space] = map[int64]int{}
	}
	a.spaces[space][at.Unix()]++
}
