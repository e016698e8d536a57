// The values that decide whether weir may mirror Events.

package deploy

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/roles"
)

var allEventGrants = []string{"list /events", "list events.k8s.io/events", "watch /events", "watch events.k8s.io/events"}

// eventGrants returns a ClusterRole's permissions for Events, in the order of allEventGrants.
func eventGrants(t *testing.T, m manifests, role string) (found []string) {
	t.Helper()
	for _, permission := range roles.Split(named[rbacv1.ClusterRole](t, m, role).Rules) {
		if permission.Resource == "events" {
			found = append(found, permission.Verb+" "+permission.Group+"/events")
		}
	}
	slices.Sort(found)
	return found
}

func TestTheValuesGrantEventsInBothGroupsOrInNone(t *testing.T) {
	t.Parallel()
	for set, wanted := range map[string][]string{
		"onDemand.resources={pods}":                             allEventGrants,
		"onDemand.extraResources={events}":                      allEventGrants,
		"onDemand.events=false":                                 nil,
		"onDemand.events=false,preload={events:protobuf}":       allEventGrants,
		"mirror={pods}":                                         nil,
		"mirror={pods,events}":                                  allEventGrants,
		"mirror={pods},preload={events.events.k8s.io:protobuf}": allEventGrants,
	} {
		if got := eventGrants(t, render(t, namespace, "--set", set), "weir-mirrored"); !slices.Equal(got, wanted) {
			t.Errorf("with %s, weir may %q, want %q", set, got, wanted)
		}
	}
}

func TestEventsAloneAreSomethingToMirror(t *testing.T) {
	t.Parallel()
	const noResources = `--set-json=onDemand.resources=[]`
	if got := mirrorable(t, render(t, namespace, noResources)); !slices.Equal(got, []string{"events", "events.events.k8s.io"}) {
		t.Errorf("weir may mirror %q", got)
	}
	if _, err := template(t, namespace, noResources, "--set=onDemand.events=false"); err == nil || !strings.Contains(err.Error(), "nothing to mirror") {
		t.Errorf("without Events too: %v", err)
	}
}

// An image that cannot mirror Events must start with the default values.
func TestOnDemandEventsChangesNoPod(t *testing.T) {
	t.Parallel()
	for _, topology := range []string{"--set=topology=single", sharded} {
		with := render(t, namespace, topology).workloads(t)
		without := render(t, namespace, topology, "--set=onDemand.events=false").workloads(t)
		if !reflect.DeepEqual(with, without) {
			t.Errorf("%s: the workloads differ:\n%v\n%v", topology, with, without)
		}
	}
}
