// The cluster's initial objects.

package cluster

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"net/http"
	"time"

	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
)

// seedObjects are a cluster's initial objects: two CRDs and a few objects of each kind that the suite lists.
//
//go:embed seed.yaml
var seedObjects []byte

// seedPaths are the collections of the kinds in the seed; %s is the namespace.
var seedPaths = map[string]string{
	"Namespace":                "/api/v1/namespaces",
	"Node":                     "/api/v1/nodes",
	"Pod":                      "/api/v1/namespaces/%s/pods",
	"ConfigMap":                "/api/v1/namespaces/%s/configmaps",
	"Secret":                   "/api/v1/namespaces/%s/secrets",
	"Service":                  "/api/v1/namespaces/%s/services",
	"Deployment":               "/apis/apps/v1/namespaces/%s/deployments",
	"ClusterRole":              "/apis/rbac.authorization.k8s.io/v1/clusterroles",
	"ClusterRoleBinding":       "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
	"CustomResourceDefinition": "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
	"Gauge":                    "/apis/metering.weir.test/v1/namespaces/%s/gauges",
	"Depot":                    "/apis/metering.weir.test/v1/depots",
}

// Apply applies a manifest, retrying because custom resources are rejected briefly after their CRD is
// created. The manifest must define the suite's CRDs.
func (c *Cluster) Apply(ctx context.Context, manifest string) error {
	kubeconfig, err := c.WriteKubeconfig("apply", c.A.Direct(), AdminToken)
	if err != nil {
		return err
	}
	const timeout = 30 * time.Second
	err = poll(ctx, timeout, func() error {
		apply := c.Kubectl(ctx, kubeconfig, "apply", "--server-side", "--force-conflicts", "-f", manifest)
		if out, err := apply.CombinedOutput(); err != nil {
			return fmt.Errorf("kubectl apply: %w\n%s", err, out)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return c.warm(ctx)
}

// seed creates the seed objects in order, retrying because custom resources are rejected briefly after their
// CRD is created.
func (c *Cluster) seed(ctx context.Context) error {
	admin := client.New(c.A.Direct(), AdminToken, "weir-suite/seed")
	defer admin.Close()
	for _, document := range bytes.Split(seedObjects, []byte("\n---\n")) {
		object, err := yaml.YAMLToJSON(document)
		if err != nil {
			return err
		}
		parsed, err := client.ParseObject(object)
		if err != nil {
			return err
		}
		path, known := seedPaths[parsed.Kind]
		if !known {
			return fmt.Errorf("seed: no path for kind %q", parsed.Kind)
		}
		if parsed.Metadata.Namespace != "" {
			path = fmt.Sprintf(path, parsed.Metadata.Namespace)
		}
		const timeout = 30 * time.Second
		err = poll(ctx, timeout, func() error {
			_, err := admin.Write(ctx, http.MethodPost, path, object)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
