// Package sharding divides the objects of a controller among its replicas. It needs client-go only and works with any
// apiserver. Controllers that use controller-runtime import weir.dev/controllers/shardmanager instead.
//
// The replicas are the members of a group, which is one Lease. Every object belongs to one of 256 slots, and the package
// elects one owner for each slot:
//
//  1. At most one member reconciles the objects of a slot.
//  2. A new owner starts with caches that hold every acknowledged write of the old one.
//  3. The latest state of every existing object is reconciled, if the controller enqueues it when its slot opens. With
//     shardmanager that takes predicates that pass its create event: an update during a hand-over is not replayed.
//  4. No reconcile finds its object or a child missing because the slot moved.
//
// A controller gets these promises if it builds the informers of its sharded kinds with [Member.NewInformer], enqueues
// objects in [Member.OnOpen], and reconciles only what [Member.AdmitContext] admits. [Member.Wake] reaches an object that
// was created again in another member's slot.
//
// A member that cannot renew its membership cancels its reconciles and joins again. It exits the process only if a
// reconcile does not end in time.
package sharding
