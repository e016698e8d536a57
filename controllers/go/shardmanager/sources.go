// Refuses a source whose events may reach only one replica, which would drop the requests for the others' objects.

package shardmanager

import (
	"fmt"
	"reflect"
	"strings"

	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// SourcesInEveryReplica lets [Group.Complete] accept raw sources other than an informer's, such as source.Channel. The program
// promises that every replica gets all their events. So a runnable that feeds one must return false from NeedLeaderElection.
func SourcesInEveryReplica() Option { return func(g *Group) { g.hasSourcesEverywhere = true } }

func (g *Group) checkRawSources(b *builder.Builder) error {
	sources, err := exposed[[]source.Source](b, "rawSources")
	if err != nil {
		return err
	}
	for _, raw := range *sources {
		if err := g.checkSource(raw); err != nil {
			return err
		}
	}
	return nil
}

func (g *Group) checkSource(raw source.Source) error {
	if g.hasSourcesEverywhere || isInEveryReplica(raw) {
		return nil
	}
	return fmt.Errorf("sharding: the events of the raw source %T may reach only one replica, which reconciles only its own objects; "+
		"run the poller or other sender in every replica, with NeedLeaderElection false, "+
		"and pass shardmanager.SourcesInEveryReplica() to New", raw)
}

// checkedController is the result of Build.
type checkedController struct {
	controller.Controller
	group *Group
}

func (c checkedController) Watch(raw source.Source) error {
	if err := c.group.checkSource(raw); err != nil {
		return err
	}
	return c.Controller.Watch(raw)
}

func isInEveryReplica(raw source.Source) bool {
	switch raw.(type) {
	case *opened, *source.Informer:
		return true
	}
	// Both types are generic, and the one behind source.Kind is internal.
	v := reflect.ValueOf(raw)
	is := func(path, name string) bool {
		return packageOf(v) == controllerRuntime+path && strings.HasPrefix(reflect.Indirect(v).Type().Name(), name+"[")
	}
	return is("internal/source", "Kind") || is("source", "TypedInformer")
}
