// Reports a child whose owner may miss it, because the child is cached with its controlling owner only.

package shardmanager

import (
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
)

// reportOtherOwner returns a handler that logs the first child with a primary owner that is not its controller. This is
// no reason to leave: whoever may edit a child could then stop the group.
func (c *shardedCache) reportOtherOwner(k *kind, f form) toolscache.ResourceEventHandler {
	var once sync.Once
	check := func(item any) {
		child, hasMetadata := item.(metav1.Object)
		if !hasMetadata {
			return
		}
		for _, owner := range child.GetOwnerReferences() {
			if c.group.isOtherOwner(owner) && !c.group.isWhole(k, f) {
				once.Do(func() {
					c.group.logger.Error(nil, "an owner that is not the controller may miss its child; "+
						"build the controller with group.Complete, or declare the kind with Owned in place of OnlyChildren",
						"kind", f.gvk.Kind, "child", toolscache.MetaObjectToName(child).String(), "owner", owner.Name)
				})
			}
		}
	}
	return toolscache.ResourceEventHandlerFuncs{AddFunc: check, UpdateFunc: func(_, item any) { check(item) }}
}

func (g *Group) isOtherOwner(owner metav1.OwnerReference) bool {
	if owner.Controller != nil && *owner.Controller {
		return false
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	k := g.kinds[schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind()]
	return k != nil && k.gates > 0
}
