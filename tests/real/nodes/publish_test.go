// `make publish`, and the installation of what it has pushed.

package nodes

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// loopbackRegistry has a fixed port, which is free because the cluster's networks are the test's own.
const loopbackRegistry = "127.0.0.1:5000"

// TestPublishedChartInstallsWithoutValues publishes the binary under test. The job `release` covers the build.
func TestPublishedChartInstallsWithoutValues(t *testing.T) {
	needOwnNetwork(t)
	startRegistry(t)
	dist, version := distOfTwoArchitectures(t)
	publish := func(registry string) (string, error) {
		out, err := shell.Command("make", "--silent", "--directory", checkout, "publish", "REGISTRY="+registry, "DIST="+dist).CombinedOutput()
		return string(out), err
	}
	assertRefused := func(registry, reason string) {
		t.Helper()
		if out, err := publish(registry); err == nil || !strings.Contains(out, reason) {
			t.Errorf("REGISTRY=%s gave %v, want a failure with %q:\n%s", registry, err, reason, out)
		}
	}
	for _, registry := range []string{"", "team", "oci://" + loopbackRegistry, loopbackRegistry + "/Team", loopbackRegistry + "/a;b"} {
		assertRefused(registry, "set REGISTRY to")
	}
	assertRefused("127.0.0.1:5001", "cannot tell whether")

	out, err := publish(loopbackRegistry + "/team/")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	image := loopbackRegistry + "/team/weir:" + version
	assertContains(t, sh(t, "skopeo inspect --raw --tls-verify=false docker://"+image), `"amd64"`, `"arm64"`)
	assertRefused(loopbackRegistry+"/team", "is already published")

	removeAtEnd(t)
	logWeirOnFailure(t)
	install := regexp.MustCompile(`helm install weir oci://.*`).FindString(out)
	if notes := sh(t, install); install == "" || strings.Contains(notes, "WARNING") {
		t.Fatalf("the printed command %q gave:\n%s", install, notes)
	}
	for _, pod := range podsOf(t, "weir") {
		if got := pod.Spec.Containers[0].Image; got != image {
			t.Errorf("%s runs %s, want %s", pod.Name, got, image)
		}
	}
	assertContains(t, follow(t, installGuide, "weir doctor"), "No check failed.")
	awaitWebhook(t)
	workload{name: "routed", namespaceLabel: "required"}.served(t)
}

// startRegistry serves one directory on the loopback of the administrator and of each node.
func startRegistry(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "config.yaml")
	settings := fmt.Sprintf("version: 0.1\nhttp: {addr: %q}\nstorage: {filesystem: {rootdirectory: %q}}\n", loopbackRegistry, dir)
	check(t, os.WriteFile(config, []byte(settings), 0o600))
	pids := []int{os.Getpid()}
	for _, node := range ownNodeList(t) {
		pids = append(pids, node.pid)
	}
	for _, pid := range pids {
		server := shell.Command("nsenter", "--net", "--target", strconv.Itoa(pid), "docker-registry", "serve", config)
		check(t, server.Start())
		t.Cleanup(func() {
			check(t, server.Process.Kill())
			_ = server.Wait()
		})
	}
	await(t, "the registry", func() error {
		connection, err := net.Dial("tcp", loopbackRegistry)
		if err != nil {
			return err
		}
		return connection.Close()
	})
}

// imageOfTheCommit writes the binary $weir as the image $archive for $machine. The gate's build names no commit, which
// `make publish` demands. So image.sh reads the version from a stand-in, and all else from the binary.
const imageOfTheCommit = `
	printf '#!/bin/sh\necho "weir %s (%s)"\n' "$version" "$(git -C "$checkout" rev-parse HEAD)" > "$stand_in"
	chmod +x "$stand_in"
	uname() { [ "$1" = -m ] && echo "$machine" || command uname "$@"; }
	strip() { command strip "${@/*stand-in/$weir}"; }
	ldd() { command ldd "${@/*stand-in/$weir}"; }
	export -f uname strip ldd
	export weir machine
	"$checkout/release/image.sh" "$stand_in" "$archive"`

// distOfTwoArchitectures writes the files of `make dist` that are published. Both images hold the binary under test.
func distOfTwoArchitectures(t *testing.T) (dist, version string) {
	t.Helper()
	dist = filepath.Join(t.TempDir(), "a: b")
	version = strings.Fields(sh(t, "weir --version"))[1]
	sh(t, fmt.Sprintf("helm package deploy/chart --destination %q", dist))
	for _, machine := range []string{"x86_64", "aarch64"} {
		archive := fmt.Sprintf("%s/weir-image-%s-%s-unknown-linux-gnu.tar", dist, version, machine)
		variables := fmt.Sprintf("checkout=%q weir=%q version=%q machine=%q archive=%q stand_in=%q",
			checkout, cluster.WeirBinary(), version, machine, archive, filepath.Join(t.TempDir(), "stand-in"))
		sh(t, "("+variables+imageOfTheCommit+")")
	}
	return dist, version
}
