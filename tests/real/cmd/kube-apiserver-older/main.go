// Command kube-apiserver-older is the real kube-apiserver of the previous release, for clusters that are being upgraded. It is a
// module of its own, because a module holds one release of Kubernetes. Otherwise it is `cmd/kube-apiserver`.
package main

import (
	"os"

	"k8s.io/component-base/cli"
	_ "k8s.io/component-base/logs/json/register"
	_ "k8s.io/component-base/metrics/prometheus/clientgo"
	_ "k8s.io/component-base/metrics/prometheus/version"
	"k8s.io/kubernetes/cmd/kube-apiserver/app"
)

func main() {
	os.Exit(cli.Run(app.NewAPIServerCommand()))
}
