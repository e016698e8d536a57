package outages

import (
	"maps"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

// After a reconnect a feed requests its newest object by name. Names that are special in a field selector or a URL must
// neither stop the feed nor look like a restored backup.
func TestOutageReconnectAfterSpecialNames(t *testing.T) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	newest := map[resource]string{
		budgets:      "hello world",
		roleBindings: "cn=dev,ou=groups",
		roles:        "dev+ci",
		clusterRoles: `a&b#c?d\e!=ü`,
	}
	resources := slices.Collect(maps.Keys(newest))
	r.start(resources...)
	open := r.watchAll(mirror, resources...)
	for res, name := range newest {
		r.create(res, name)
	}
	r.check("watches deliver the special names", func(w *weir) error {
		return forAll(resources, func(res resource) error { return delivers(open[w][res], newest[res]) })
	})

	r.cut()

	r.expectEvents(open, "later", resources...)
	r.check("the mirror lists both objects", func(w *weir) error {
		return forAll(resources, func(res resource) error {
			return r.expectList(w, res.path()+cached, mirror, newest[res], "later")
		})
	})
	// Weir also lists the RBAC resources to notice revocations, so their lists cannot be counted.
	r.expectOneListEach(time.Time{}, budgets)
}
