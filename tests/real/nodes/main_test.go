// Package nodes tests the chart and routed pods on a cluster with real kubelets, kube-proxy and DNS.
//
// It starts a cluster of its own, unless WEIR_CLUSTER=kubeconfig tells it to use the one in KUBECONFIG. With
// WEIR_CLUSTER=kubeadm it starts only machines, on which TestKubeadm or TestGitOps sets a cluster up.
package nodes

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/modes"
)

var (
	checkout  string
	isKubeadm = os.Getenv("WEIR_CLUSTER") == "kubeadm"
	// shell is an administrator's, with weir on its PATH.
	shell *manual.Shell
	admin *kubernetes.Clientset
)

func TestMain(m *testing.M) {
	if !modes.IsLong() {
		fmt.Println("`make test-cluster` runs this package")
		return
	}
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(m *testing.M) (err error) {
	if checkout, err = manual.Checkout(); err != nil {
		return err
	}
	// The cluster's network has no route out, so the build comes first.
	if !isKubeadm {
		if err := cluster.ProvideReleasedBinary(checkout); err != nil {
			return err
		}
	}
	switch choice := os.Getenv("WEIR_CLUSTER"); {
	case choice != "" && choice != "kubeconfig" && !isKubeadm:
		return fmt.Errorf(`WEIR_CLUSTER is %q, want "", "kubeadm" or "kubeconfig"`, choice)
	case choice != "kubeconfig" && ownDir == "":
		return rerunInOwnCluster()
	case choice == "kubeconfig" && (os.Getenv("KUBECONFIG") == "" || os.Getenv("WEIR_LOAD_IMAGE") == ""):
		return errors.New("WEIR_CLUSTER=kubeconfig needs KUBECONFIG, and a command such as `kind load image-archive` in WEIR_LOAD_IMAGE")
	}
	home, err := os.MkdirTemp("", "weir-reader-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(home)
	if err := openShell(home); err != nil {
		return err
	}
	if !isKubeadm {
		if err := connect(); err != nil {
			return err
		}
		if err := loadImages(cmp.Or(ownDir, home)); err != nil {
			return err
		}
	}
	m.Run()
	return nil
}

func openShell(home string) error {
	shell = &manual.Shell{Dir: home, Env: append(os.Environ(),
		"PATH="+home+":"+os.Getenv("PATH"), "REGISTRY="+registry, "ARCH="+runtime.GOARCH, "KUBECTL_IMAGE="+kubectlImage)}
	return errors.Join(
		os.Symlink(cluster.WeirBinary(), filepath.Join(home, "weir")),
		os.Symlink(filepath.Join(checkout, "deploy"), filepath.Join(home, "deploy")),
	)
}

// connect sets admin. It refuses a cluster with a namespace that the tests would delete.
func connect() error {
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(clientcmd.NewDefaultClientConfigLoadingRules(), nil)
	config, err := loader.ClientConfig()
	if err != nil {
		return err
	}
	config.QPS, config.Timeout = -1, requestTimeout
	if admin, err = kubernetes.NewForConfig(config); err != nil {
		return err
	}
	if out, err := shell.Run("kubectl get namespaces weir shop --ignore-not-found --output name"); err != nil || out != "" {
		return fmt.Errorf("the tests need a cluster without the namespaces weir and shop: %s", cmp.Or(out, fmt.Sprint(err)))
	}
	return nil
}
