// Package cilium installs Cilium into a control plane, fills it with Cilium's objects, and runs Cilium's real agent without a
// datapath. The agent's settings, permissions and flags come from Cilium's chart, rendered with the values in
// deploy/examples/cilium. The tests of cilium/ and `make bench-cluster` use it. It needs no network once install-cilium.sh has run.
package cilium

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	// Namespace is Cilium's namespace, and that of weir's forwarder.
	Namespace = "kube-system"

	systemPath    = "/api/v1/namespaces/" + Namespace
	configMapName = "cilium-config"
	programName   = "cilium-agent"
)

// Installation is Cilium in one control plane. Its files go when the plane is closed.
type Installation struct {
	plane      *cluster.Cluster
	admin      *client.Client
	kubeconfig string // the administrator's
	checkout   string
	tools      string // the directory of install-cilium.sh
	dir        string

	// Upgrade sets these two.
	pod      corev1.PodSpec
	settings map[string]string

	mu    sync.Mutex
	shape Shape // that Fill has reached
}

// Values are given to Cilium's chart after the example's agent.yaml.
type Values struct {
	// WithoutKubeProxy adds the example's file for such a cluster, with the plane's address.
	WithoutKubeProxy bool
	// StreamsLists leaves out the example's variable that turns streaming lists off.
	StreamsLists bool
	// Set has arguments of `helm --set`.
	Set []string
}

// Install applies the permissions and settings of Cilium's chart, and the definitions of its enabled features. The values are
// arguments of `helm --set`.
func Install(ctx context.Context, plane *cluster.Cluster, values ...string) (*Installation, error) {
	return InstallWith(ctx, plane, Values{Set: values})
}

// InstallWith is like Install, with a choice of the example's files.
func InstallWith(ctx context.Context, plane *cluster.Cluster, values Values) (*Installation, error) {
	i := &Installation{plane: plane, admin: plane.Upstream(cluster.AdminToken, "weir-suite/cilium"), dir: filepath.Join(plane.Dir, "cilium")}
	if err := i.prepare(ctx); err != nil {
		return nil, err
	}
	if err := i.Upgrade(ctx, values); err != nil {
		return nil, err
	}
	return i, nil
}

func (i *Installation) prepare(ctx context.Context) (err error) {
	if i.checkout, err = checkout(); err != nil {
		return err
	}
	if i.tools, err = output(exec.CommandContext(ctx, filepath.Join(i.checkout, "tests/real/install-cilium.sh"))); err != nil {
		return err
	}
	i.tools = strings.TrimSpace(i.tools)
	if i.kubeconfig, err = i.plane.WriteKubeconfig("cilium-admin", i.admin.Endpoint, cluster.AdminToken); err != nil {
		return err
	}
	// The agents' user must reach their files and their program, and may not enter root's cache.
	if err := errors.Join(os.MkdirAll(i.dir, 0o711), os.Chmod(i.dir, 0o711), os.Chmod(i.plane.Dir, 0o711)); err != nil {
		return err
	}
	built := filepath.Join(i.tools, programName)
	if os.Link(built, i.program()) == nil {
		return nil
	}
	_, err = output(exec.CommandContext(ctx, "install", built, i.program()))
	return err
}

func (i *Installation) program() string { return filepath.Join(i.dir, programName) }

// Upgrade replaces the values. Running agents keep their settings. No other method may run at the same time.
func (i *Installation) Upgrade(ctx context.Context, values Values) error {
	args := []string{"--values", agentValues}
	if values.WithoutKubeProxy {
		host, port, err := net.SplitHostPort(i.plane.B.Address())
		if err != nil {
			return err
		}
		args = append(args, "--values", withoutKubeProxyValues, "--set", "k8sServiceHost="+host+",k8sServicePort="+port)
	}
	if values.StreamsLists {
		args = append(args, "--set", "extraEnv=null")
	}
	for _, value := range values.Set {
		args = append(args, "--set", value)
	}
	m, err := i.Render(ctx, "cilium", filepath.Join(i.tools, "chart"), Namespace, args...)
	if err != nil {
		return err
	}
	var agents appsv1.DaemonSet
	var config corev1.ConfigMap
	if err := errors.Join(m.Decode("DaemonSet", "cilium", &agents), m.Decode("ConfigMap", configMapName, &config)); err != nil {
		return err
	}
	i.pod, i.settings = agents.Spec.Template.Spec, config.Data
	if err := i.Apply(ctx, m); err != nil {
		return err
	}
	names, err := i.Definitions(ctx)
	if err != nil {
		return err
	}
	return i.Define(ctx, names...)
}

// Setting returns a value of the ConfigMap cilium-config.
func (i *Installation) Setting(key string) string { return i.settings[key] }

// create leaves an existing object as it is.
func (i *Installation) create(ctx context.Context, collection string, body object) error {
	response, err := i.write(ctx, http.MethodPost, collection, body)
	if response.Status == http.StatusConflict {
		return nil
	}
	return err
}

func (i *Installation) write(ctx context.Context, method, path string, body object) (client.Response, error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return client.Response{}, err
	}
	return i.admin.Write(ctx, method, path, encoded)
}

func (i *Installation) get(ctx context.Context, path string, into any) error {
	response, err := i.admin.Send(ctx, client.Request{Path: path})
	if err != nil {
		return err
	}
	if response.Status != http.StatusOK {
		return fmt.Errorf("GET %s: %d %s", path, response.Status, client.Excerpt(response.Body))
	}
	return json.Unmarshal(response.Body, into)
}

// await retries a get until it succeeds.
func (i *Installation) await(ctx context.Context, path string) error {
	return wait.Within(wait.Timeout, func() error { return i.get(ctx, path, new(object)) })
}
