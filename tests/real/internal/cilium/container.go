// The files, arguments and environment of the agent's container, as a kubelet would take them from the DaemonSet.

package cilium

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

const (
	// settingsDir is where the init container `config` writes the ConfigMap cilium-config.
	settingsDir = "/tmp/cilium/config-map"
	tokenDir    = "/var/run/secrets/kubernetes.io/serviceaccount"

	// weir's chart makes this ConfigMap, whose kubeconfig has this address.
	forwarderConfigMap = "weir-forwarder-kubeconfig"
	forwarderAddress   = "127.0.0.1:7443"
)

// mount writes the container's files under root, and returns its arguments with those paths.
func (i *Installation) mount(ctx context.Context, root string, options AgentOptions) ([]string, error) {
	token, err := i.Token(ctx, options.Node)
	if err != nil {
		return nil, err
	}
	kubeconfigDir, err := i.mountPathOf(forwarderConfigMap)
	if err != nil {
		return nil, err
	}
	kubeconfig, err := i.kubeconfigFiles(ctx, root+tokenDir, options)
	if err != nil {
		return nil, err
	}
	args := slices.Clone(i.pod.Containers[0].Args)
	for dir, files := range map[string]map[string]string{settingsDir: i.settings, tokenDir: {"token": token}, kubeconfigDir: kubeconfig} {
		if err := writeFiles(root+dir, files); err != nil {
			return nil, err
		}
		for n := range args {
			args[n] = strings.Replace(args[n], "="+dir, "="+root+dir, 1)
		}
	}
	return args, nil
}

func (i *Installation) mountPathOf(configMap string) (string, error) {
	for _, volume := range i.pod.Volumes {
		for _, mount := range i.pod.Containers[0].VolumeMounts {
			if mount.Name == volume.Name && volume.ConfigMap != nil && volume.ConfigMap.Name == configMap {
				return mount.MountPath, nil
			}
		}
	}
	return "", fmt.Errorf("the agent's container does not mount the ConfigMap %s", configMap)
}

// kubeconfigFiles returns the forwarder's ConfigMap with a local address and token, or a substitute that leads to options.Server.
func (i *Installation) kubeconfigFiles(ctx context.Context, localTokenDir string, options AgentOptions) (map[string]string, error) {
	if options.Forwarder == "" {
		return map[string]string{"ca.crt": string(options.Server.CA), "kubeconfig": fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: suite, cluster: {server: %q, tls-server-name: %q, certificate-authority: ca.crt}}]
users: [{name: pod, user: {tokenFile: %q}}]
contexts: [{name: suite, context: {cluster: suite, user: pod}}]
current-context: suite
`, options.Server.URL, options.Server.ServerName, localTokenDir+"/token")}, nil
	}
	var configMap corev1.ConfigMap
	if err := i.get(ctx, systemPath+"/configmaps/"+forwarderConfigMap, &configMap); err != nil {
		return nil, err
	}
	local := strings.NewReplacer(forwarderAddress, options.Forwarder, tokenDir, localTokenDir)
	for key, text := range configMap.Data {
		configMap.Data[key] = local.Replace(text)
	}
	return configMap.Data, nil
}

// environment leaves out the variables that come from the container's resources.
func (i *Installation) environment(node int) []string {
	fields := map[string]string{"spec.nodeName": NodeName(node), "metadata.namespace": Namespace}
	var env []string
	for _, variable := range i.pod.Containers[0].Env {
		if from := variable.ValueFrom; from == nil {
			env = append(env, variable.Name+"="+variable.Value)
		} else if from.FieldRef != nil {
			env = append(env, variable.Name+"="+fields[from.FieldRef.FieldPath])
		}
	}
	return env
}

func writeFiles(dir string, files map[string]string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
