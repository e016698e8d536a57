// The examples under `helm template`, which cannot read the cluster.

package deploy

import (
	"path/filepath"
	"strings"
	"testing"
)

const renderOften = "--set=certificates.renderOnce=false"

func TestEveryExampleRendersTheSameTwiceOrNamesTheRemedy(t *testing.T) {
	t.Parallel()
	const (
		remedy = "Set certificates.source to certManager or existing"
		// fromCluster is what `helm install` would read.
		fromCluster = "--set=service.clusterIP=10.96.0.20,forwarder.apiserver=https://api.weir.test," + someClusterCA
		ownCA       = ",kubeconfig.caBundle=-----BEGIN CERTIFICATE-----"
	)
	examples := must(filepath.Glob(inCheckout(t, "deploy/examples/*.yaml")))(t)
	if len(examples) == 0 {
		t.Fatal("there are no examples")
	}
	for _, example := range examples {
		t.Run(filepath.Base(example), func(t *testing.T) {
			if filepath.Base(example) == "gitops.yaml" {
				assertRoutesAndRepeats(t, "--values", example)
			} else if _, err := template(t, namespace, renderOften, "--values", example); err == nil || !strings.Contains(err.Error(), remedy) {
				t.Errorf("the render does not name the remedy: %v", err)
			}
			for _, source := range []string{"certManager", "existing"} {
				assertRoutesAndRepeats(t, "--values", example, fromCluster, "--set=routing.enabled=true,certificates.source="+source+ownCA)
			}
		})
	}
}

func assertRoutesAndRepeats(t *testing.T, args ...string) {
	t.Helper()
	args = append(args, renderOften)
	first, second := render(t, namespace, args...).text, render(t, namespace, args...).text
	if first != second {
		t.Errorf("two renders with %q differ", args)
	}
	if !strings.Contains(first, "kind: MutatingWebhookConfiguration") {
		t.Errorf("the render with %q routes nothing", args)
	}
}
