// An operator that keeps a ConfigMap for each Site. Any number of replicas can run at once. A comment marks each line
// that sharding adds or changes.
package main

import (
	"context"
	"flag"
	"log"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	metricsserver "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"weir.dev/controllers/shardmanager" // sharding
)

type siteReconciler struct{ client.Client }

func (r siteReconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var site Site
	if err := r.Get(ctx, request.NamespacedName, &site); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	page := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: site.Namespace, Name: site.Name}}
	_, err := ctrl.CreateOrUpdate(ctx, r.Client, page, func() error {
		page.Data = map[string]string{"index.html": site.Spec.Content}
		return ctrl.SetControllerReference(&site, page, r.Scheme())
	})
	if err != nil || site.Status.ObservedGeneration == site.Generation {
		return ctrl.Result{}, err
	}
	site.Status.ObservedGeneration = site.Generation
	return ctrl.Result{}, r.Status().Update(ctx, &site)
}

func main() {
	metricsAddress := flag.String("metrics-address", "0", "address of the metrics endpoint, or 0 for none")
	flag.Parse()
	ctrl.SetLogger(klog.Background())
	addSites(scheme.Scheme)
	config := ctrl.GetConfigOrDie()
	options := ctrl.Options{Metrics: metricsserver.Options{BindAddress: *metricsAddress}}

	group, err := shardmanager.New(config, "site-operator", // sharding
		shardmanager.Primary(&Site{}), shardmanager.OnlyChildren(&corev1.ConfigMap{})) // sharding
	check(err) // sharding

	mgr, err := ctrl.NewManager(config, group.Options(options)) // sharding
	check(err)

	sites := ctrl.NewControllerManagedBy(mgr).For(&Site{}).Owns(&corev1.ConfigMap{}) // sharding
	check(group.Complete(mgr, sites, &Site{}, siteReconciler{mgr.GetClient()}))      // sharding
	check(mgr.Start(ctrl.SetupSignalHandler()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
