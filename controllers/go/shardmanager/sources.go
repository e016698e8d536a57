// Refuses a source whose events may reach only one replica, which would drop the requests for the others' objects.

package shardmanager

import (
	"fmt"
	"reflect"
	"strings"

	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// SourcesInEveryReplica lets [Group.Complete] accept raw sources other than an informer's, such as source.Channel. The program
// promises that every replica gets all their events. So a runnable that feeds one must return false from NeedLeaderElection.
func SourcesInEveryReplica() Option { return func(g *Group) { g.hasSourcesEverywhere = true } }

func (g *Group) checkRawSources(b *builder.Builder) error {
	if g.hasSourcesEverywhere {
		return nil
	}
	sources, err := exposed[[]source.Source](b, "rawSources")
	if err != nil {
		return err
	}
	for _, raw := range *sources {
		if !isInEveryReplica(raw) {
			return fmt.Errorf("sharding: the events of the raw source %T may reach only one replica, which reconciles only its own objects; "+
				"run the poller or other sender in every replica, with NeedLeaderElection false, "+
				"and pass shardmanager.SourcesInEveryReplica() to New", raw)
		}
	}
	return nil
}

func isInEveryReplica(raw source.Source) bool {
	switch raw.(type) {
	case *opened, *source.Informer:
		return true
	}
	// The type behind source.Kind is internal, and generic.
	v := reflect.ValueOf(raw)
	return packageOf(v) == controllerRuntime+"internal/source" && strings.HasPrefix(reflect.Indirect(v).Type().Name(), "Kind[")
}
