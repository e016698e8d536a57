package outages

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// staleGauge is positive while a mirror is stale.
const staleGauge = "weir_mirrors_stale"

// expectWatchesEnd checks that each weir ends its open watches of the resources without an error.
func (r *fixture) expectWatchesEnd(open map[*weir]watches, resources ...resource) {
	r.t.Helper()
	r.check("open watches end cleanly", func(w *weir) error {
		return forAll(resources, func(res resource) error { return endsCleanly(open[w][res]) })
	})
}

// expectPassthrough checks that clients get the apiserver's responses for the resources, and 429 with a shardSelector. It
// creates an object of the given name in each resource.
func (r *fixture) expectPassthrough(name string, resources ...resource) {
	r.t.Helper()
	ctx := r.t.Context()
	for _, res := range resources {
		r.create(res, name)
	}
	each := func(run func(*weir, resource) error) func(*weir) error {
		return func(w *weir) error {
			return forAll(resources, func(res resource) error { return run(w, res) })
		}
	}
	// The apiserver's own cache may lag behind the write.
	r.await("a cached list passes through", waitTimeout, each(func(w *weir, res resource) error {
		return r.expectList(w, res.path()+cached, passed, name)
	}))
	// The fallback limiter may refuse some of these concurrent lists.
	r.await("a consistent list passes through", waitTimeout, each(func(w *weir, res resource) error {
		return r.expectList(w, res.path()+consistent, passed, name)
	}))
	r.check("a get finds the new object", each(func(w *weir, res resource) error {
		_, err := get(ctx, w.client, res.path()+"/"+name+cached)
		return err
	}))
	r.check("a new watch passes through", each(func(w *weir, res resource) error {
		stream, err := watchFrom(ctx, w.client, res.path()+watching, passed)
		if err != nil {
			return err
		}
		defer stream.Close()
		return delivers(stream, name)
	}))
	r.check("a list with a shardSelector gets 429", each(func(w *weir, res resource) error {
		_, err := get(ctx, w.client, res.path()+cached+halfOfTheObjects)
		return isThrottled(err)
	}))
	r.check("a watch with a shardSelector gets 429", each(func(w *weir, res resource) error {
		_, err := openWatch(ctx, w.client, res.path()+watching+halfOfTheObjects)
		return isThrottled(err)
	}))
	r.fence()
	r.check("the audit log has the clients' reads, and none with a shardSelector", each(r.auditedPassthrough))
}

func (r *fixture) auditedPassthrough(w *weir, res resource) error {
	for _, verb := range []string{"list", "watch"} {
		requests, err := r.clientRequests(w, res, verb)
		if err != nil {
			return err
		}
		if len(requests) == 0 {
			return fmt.Errorf("no %s request", verb)
		}
		for _, request := range requests {
			// weir checks a connection with an empty list, under the client's identity.
			if strings.Contains(request.URI, "shardSelector") && !strings.Contains(request.URI, "weir-shard-check") {
				return fmt.Errorf("passed through: %s", request)
			}
		}
	}
	return nil
}

// expectReturn checks that mirrors answer for the resources again, with the object that was created while they did not, and
// that they follow new writes.
func (r *fixture) expectReturn(missed string, resources ...resource) {
	r.t.Helper()
	r.await("the mirror returns by itself", recovery, func(w *weir) error {
		return forAll(resources, func(res resource) error {
			return errors.Join(
				r.expectList(w, res.path()+cached, mirror, missed),
				r.expectList(w, res.path()+cached+halfOfTheObjects, mirror))
		})
	})
	r.expectEvents(r.watchAll(mirror, resources...), "after-"+missed, resources...)
}

// expectEvents creates an object of the given name in each resource and checks that the open watches deliver it.
func (r *fixture) expectEvents(open map[*weir]watches, name string, resources ...resource) {
	r.t.Helper()
	for _, res := range resources {
		r.create(res, name)
	}
	r.check("open watches deliver a new object", func(w *weir) error {
		return forAll(resources, func(res resource) error { return delivers(open[w][res], name) })
	})
}

// awaitGauge waits until a gauge of each proxy, summed over its labels, is positive or is zero.
func (r *fixture) awaitGauge(name string, positive bool) {
	r.t.Helper()
	r.await(fmt.Sprintf("%s is positive: %t", name, positive), waitTimeout, func(w *weir) error {
		metrics, err := w.proxy().Metrics(r.t.Context())
		if err == nil && (metrics.Sum(name) > 0) != positive {
			err = fmt.Errorf("its value is %g", metrics.Sum(name))
		}
		return err
	})
}

// logged checks that a process of the weir has logged a line that contains all the words.
func (w *weir) logged(words ...string) error {
	for _, member := range w.fleet.Members() {
		log, err := os.ReadFile(member.Process().Log)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(log)) {
			lacks := func(word string) bool { return !strings.Contains(line, word) }
			if !slices.ContainsFunc(words, lacks) {
				return nil
			}
		}
	}
	return fmt.Errorf("no line in the logs contains %q", words)
}
