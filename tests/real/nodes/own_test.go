// The tests' own cluster, which the scripts of cluster/ start in a user namespace.

package nodes

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"weir.dev/tests/real/internal/wait"
)

const (
	ownDirEnv = "WEIR_NODES_DIR"
	// clientsEnv names the directory of clients/install.sh, which cannot run in the cluster's network.
	clientsEnv = "WEIR_NODES_CLIENTS"
	ownNodes   = 2
	// The cluster's root is this unprivileged user of the host, so it can change no cgroup and no kernel setting.
	firstHostID = 100000
	// The number of user and group IDs, which include the 65532 and 65535 of the images.
	mappedIDs = 65536
)

// ownDir has the files and logs of the own cluster. It is empty for a cluster from KUBECONFIG.
var ownDir = os.Getenv(ownDirEnv)

// rerunInOwnCluster starts a cluster, and runs this program again in the network namespace of its control plane.
func rerunInOwnCluster() error {
	if os.Geteuid() != 0 {
		return errors.New("mapping the users of a cluster needs root; WEIR_CLUSTER=kubeconfig uses an existing cluster")
	}
	tools, err := installed("nodes/cluster/install.sh")
	if err != nil {
		return err
	}
	var clients string
	if !isKubeadm {
		if clients, err = installed("nodes/clients/install.sh"); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "weir-nodes-")
	if err != nil {
		return err
	}
	if os.Getenv("WEIR_KEEP") == "" {
		defer os.RemoveAll(dir)
	} else {
		fmt.Println("the cluster's directory is", dir)
	}
	first, err := startCluster(dir, tools)
	if err != nil {
		return err
	}
	defer first.Wait()
	defer first.Process.Kill()

	inside := func(args ...string) *exec.Cmd {
		command := exec.Command("nsenter", append([]string{"--net", "--target", strconv.Itoa(first.Process.Pid)}, args...)...)
		command.Env = append(os.Environ(), ownDirEnv+"="+dir, clientsEnv+"="+clients,
			"KUBECONFIG="+dir+"/admin.conf", "NO_PROXY=*", "no_proxy=*",
			fmt.Sprintf("PATH=%s/conda/bin:%[1]s/debian/usr/bin:%s", tools, os.Getenv("PATH")))
		return command
	}
	if err := awaitNodes(dir, inside); err != nil {
		log, _ := os.ReadFile(filepath.Join(dir, "cluster.log"))
		return fmt.Errorf("the cluster did not start, and WEIR_KEEP=1 keeps its logs: %w\n%s", err, log)
	}
	tests := inside(os.Args...)
	tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
	return tests.Run()
}

// installed runs a script of tests/real, and returns the directory that it filled.
func installed(script string, args ...string) (string, error) {
	command := exec.Command(filepath.Join(checkout, "tests/real", script), args...)
	command.Stderr = os.Stderr
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", command, err)
	}
	return strings.TrimSpace(string(out)), nil
}

// startCluster starts the cluster's first process, which does not outlive this one.
func startCluster(dir, tools string) (*exec.Cmd, error) {
	// conda-forge's etcd is too old for streaming lists.
	built, err := installed("build.sh", "etcd")
	if err != nil {
		return nil, err
	}
	pause := image{name: registry + "/pause:local", program: tools + "/debian/bin/busybox", as: "sleep", args: []string{"2147483647"}}
	err = errors.Join(
		exec.Command("cp", filepath.Join(built, "etcd"), dir).Run(),
		os.CopyFS(dir, os.DirFS(filepath.Join(checkout, "tests/real/nodes/cluster"))),
		pause.write(filepath.Join(dir, "pause.tar")),
		exec.Command("chown", "--recursive", fmt.Sprintf("%d:%[1]d", firstHostID), dir).Run(),
	)
	if err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "cluster.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()

	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: firstHostID, Size: mappedIDs}}
	first := exec.Command("bash", "control-plane.sh", tools, strconv.Itoa(ownNodes))
	if isKubeadm {
		first = exec.Command("bash", "machines.sh", tools, strconv.Itoa(kubeadmNodes))
	}
	first.Dir, first.Env, first.Stdout, first.Stderr = dir, []string{}, log, log
	first.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS | syscall.CLONE_NEWNET |
			syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC | syscall.CLONE_NEWPID,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true, Credential: &syscall.Credential{},
	}
	if _, err := first.StdinPipe(); err != nil {
		return nil, err
	}
	return first, first.Start()
}

func awaitNodes(dir string, inside func(...string) *exec.Cmd) error {
	var failure error
	err := wait.Within(10*time.Minute, func() error {
		// A process that has ended has no namespace to enter.
		if failure = inside("true").Run(); failure != nil {
			return nil
		}
		time.Sleep(pollInterval)
		if _, err := os.Stat(filepath.Join(dir, "started")); err != nil || isKubeadm {
			return err
		}
		if out, _ := inside("kubectl", "get", "nodes").CombinedOutput(); bytes.Count(out, []byte(" Ready ")) != ownNodes {
			return fmt.Errorf("the nodes are not ready:\n%s", out)
		}
		return nil
	})
	return errors.Join(failure, err)
}

// ctr is the command for the container runtime of one of the own cluster's nodes.
func ctr(node string) string {
	return fmt.Sprintf("ctr --address %s/%s/containerd.sock --namespace k8s.io", ownDir, node)
}
