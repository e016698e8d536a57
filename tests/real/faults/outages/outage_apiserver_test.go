package outages

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// A restarted apiserver can continue a watch only from a revision after its start. The feed of a quiet resource must reach
// such a revision at the second apiserver before that one restarts too.
func TestOutageApiserversRestartInTurn(t *testing.T) {
	r := newFixture(t, cluster.Options{})
	quiet := []resource{configMaps, limitRanges} // two, since feeds are spread over the apiservers
	r.keepBusy(secrets)
	r.start(quiet...)
	group := r.startInformers(5, quiet...)

	for _, instance := range r.plane.Instances {
		wait.Sleep(t.Context(), 3*time.Second)
		r.must(instance.Restart(t.Context()))
	}
	r.connect()

	// A write before a feed is back would hide whether it had to list.
	r.await("the mirrors prove lists fresh again", recovery, func(w *weir) error {
		return forAll(quiet, func(res resource) error { return r.expectList(w, res.path()+consistent, mirror) })
	})
	r.expectNoRelist(group, quiet...)
}

// Behind a load balancer, a feed's new connection may reach an apiserver that has just restarted and answers 410, while the
// next one reaches an apiserver that still has the log.
func TestOutageBalancerPicksRestartedApiserver(t *testing.T) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	faults := r.inject()
	r.start(configMaps)
	group := r.startInformers(5, configMaps)

	var restarted sync.Map // for each identity, the address of the connection that reached the restarted apiserver
	faults.set(configMaps, when(func(request *http.Request) bool {
		if !isFullWatch(request) {
			return false
		}
		address, _ := restarted.LoadOrStore(identityOf(request), request.RemoteAddr)
		return address == request.RemoteAddr
	}, respondOK(errorEvent(http.StatusGone))))
	r.cut()

	r.await("the feed gets 410", waitTimeout, func(w *weir) error { return faults.hit(w, configMaps) })
	r.expectNoRelist(group, configMaps)
}

// expectNoRelist checks that the informers get a new object from the mirror, and that neither they nor the feeds listed again.
func (r *fixture) expectNoRelist(group map[*weir]informers, resources ...resource) {
	r.t.Helper()
	for _, res := range resources {
		r.create(res, "after")
	}
	r.await("informers get events from the mirror", waitTimeout, func(w *weir) error {
		return errors.Join(group[w].contain("after"), group[w].watch(mirror))
	})
	r.check("no informer lists again", func(w *weir) error { return group[w].neverRelisted() })
	r.expectOneListEach(time.Time{}, resources...)
}

// While the only apiserver is down, cached reads go on and state their age. Events flow again after its return.
func TestOutageApiserverIsDown(t *testing.T) {
	kill := func(instance *cluster.Instance) error {
		instance.Process().Kill()
		return nil
	}
	start := func(instance *cluster.Instance) error { return instance.Start(t.Context()) }
	expectCachedReadsWithoutApiserver(t, kill, start)
}

// Cached lists are served while the apiserver accepts connections but never responds.
func TestOutageApiserverHangs(t *testing.T) {
	delay := func(instance *cluster.Instance) error { return instance.Process().Stop() }
	resume := func(instance *cluster.Instance) error { return instance.Process().Continue() }
	expectCachedReadsWithoutApiserver(t, delay, resume)
}

func expectCachedReadsWithoutApiserver(t *testing.T, remove, restore func(*cluster.Instance) error) {
	const (
		outage = 45 * time.Second
		// decisionTTL is how long weir uses an authorization decision without asking the apiserver again.
		decisionTTL = 5 * time.Second
		// consistentAttempt is how long a consistent list is given to succeed, which it must not.
		consistentAttempt = 7 * time.Second
	)
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	resources := []resource{configMaps, serviceAccounts, limitRanges, budgets, podTemplates} // each feed has its own backoff
	r.create(configMaps, "before")
	r.start(resources...)
	group := r.startInformers(1, resources...)
	open := r.watchAll(mirror, configMaps)
	cachedList := func(w *weir) (listing, error) {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		result, err := list(ctx, w.client, configMaps.path()+cached)
		if err != nil {
			return result, err
		}
		return result, errors.Join(mirror.checkHeader(result.header), sameNames(result.names, []string{"before"}))
	}
	warns := func(want bool) func(*weir) error {
		return func(w *weir) error {
			result, err := cachedList(w)
			if warning := result.header.Get("Warning"); err == nil && (warning != "") != want {
				err = fmt.Errorf("the Warning header is %q", warning)
			}
			return err
		}
	}
	r.check("a current list has no warning", warns(false))

	r.must(remove(r.plane.A))
	end := time.Now().Add(outage)

	wait.Sleep(t.Context(), decisionTTL+time.Second)
	r.verify("the mirror answers a cached list", func(w *weir) error {
		_, err := cachedList(w)
		return err
	})
	r.verify("no consistent list succeeds", func(w *weir) error {
		ctx, cancel := context.WithTimeout(t.Context(), consistentAttempt)
		defer cancel()
		if result, err := list(ctx, w.client, configMaps.path()+consistent); err == nil {
			return fmt.Errorf("answered by %q", result.header.Get(client.AnsweredByHeader))
		}
		return nil
	})
	wait.Sleep(t.Context(), time.Until(end))
	r.verify("a cached list warns of its age", warns(true))
	r.verify("watches stay open and weir stays ready", func(w *weir) error {
		return errors.Join(group[w].watch(mirror), w.proxy().Ready(t.Context()))
	})

	r.must(restore(r.plane.A))
	r.connect()

	for _, res := range resources {
		r.create(res, "after")
	}
	r.await("events flow again", waitTimeout, func(w *weir) error { return group[w].contain("after") })
	r.verify("an open watch goes on, or ends without an error if its feed has listed again", func(w *weir) error {
		if err := delivers(open[w][configMaps], "after"); !errors.Is(err, io.EOF) {
			return err
		}
		return nil
	})
	r.write(http.MethodDelete, configMaps.path()+"/after", nil)
	r.await("the warning is gone", waitTimeout, warns(false))
}
