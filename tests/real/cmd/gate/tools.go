// The programs that only some jobs need, and how to get them.

package main

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"strings"
)

// tool is a program that a job needs besides Rust, Go, a C compiler and make.
type tool struct {
	name string
	// probe is a shell command that succeeds if this machine has the program. Pinned programs have none.
	probe string
	// debian names the package that root can install. Without it, hint tells a person what to do.
	debian string
	hint   string
	// pinned installs a pinned version into the cache, once the probe has passed. It does nothing the second time.
	pinned []string
	// isOnPath is set if pinned prints a directory for the jobs' PATH.
	isOnPath bool
}

// hasConda is the probe for an installer of conda-forge's packages.
const hasConda = `command -v "${WEIR_CONDA:-micromamba}"`

// The version is that of .python-version. Airflow has no build for Python 3.15.
const (
	hasPython  = "python3 -c 'import ensurepip, sys; assert sys.version_info >= (3, 14)'"
	pythonHint = "install Python 3.14, with its module venv"
)

var (
	helm       = &tool{name: "Helm", pinned: []string{"tests/tools/build.sh", "helm"}, isOnPath: true}
	prometheus = &tool{name: "Prometheus", pinned: []string{"tests/tools/build.sh", "prometheus", "promtool"}, isOnPath: true}
	promtool   = &tool{name: "promtool", pinned: []string{"tests/tools/build.sh", "promtool"}, isOnPath: true}
	curl       = &tool{name: "curl", probe: "command -v curl", debian: "curl"}
	openssl    = &tool{name: "OpenSSL", probe: "command -v openssl", debian: "openssl"}
	haproxy    = &tool{name: "HAProxy", probe: "command -v haproxy", debian: "haproxy", hint: "install haproxy, and put its directory on PATH"}
	node       = &tool{name: "Node.js", probe: "node --eval fetch", debian: "nodejs"}
	npm        = &tool{name: "npm", probe: "command -v npm", debian: "npm"}
	shellcheck = &tool{name: "ShellCheck", probe: hasConda + " || command -v shellcheck", debian: "shellcheck"}
	git        = &tool{name: "git", probe: "command -v git", debian: "git"}
	skopeo     = &tool{name: "skopeo", probe: "command -v skopeo", debian: "skopeo"}
	buildah    = &tool{name: "buildah", probe: `[ "$(id -u)" = 0 ] && command -v buildah`, debian: "buildah", hint: "install buildah, and run as root"}
	cxx        = &tool{name: "a C++ compiler", probe: "command -v c++", debian: "g++"}
	browser    = &tool{
		name: "Chromium", probe: "command -v chromium || command -v chromium-browser || command -v google-chrome", debian: "chromium",
	}
	python = &tool{
		name: "the Python client", probe: hasPython, hint: pythonHint,
		pinned: []string{"tests/real/internal/python/install.sh"},
	}
	mdBook  = &tool{name: "mdBook", probe: "command -v python3", debian: "python3", pinned: []string{"release/mdbook.sh"}}
	airflow = &tool{
		name: "Airflow", probe: hasPython, hint: pythonHint,
		pinned: []string{"tests/real/internal/python/install.sh", "tests/real/airflow/requirements.txt"},
	}
	namespaces = &tool{
		name: "network namespaces", probe: "unshare --net sh -c 'ip link add type veth && tc qdisc show && nft add table ip probe'",
		debian: "iproute2 nftables", hint: "install iproute2 and nftables, and run as root",
	}
	mounts = &tool{
		name: "mount namespaces", probe: "unshare --mount mount -t tmpfs none /run", hint: "run as root, in a container that may mount",
	}
	oldestAPIServer = &tool{
		name: "the oldest kube-apiserver", probe: hasConda,
		hint:   "install micromamba, or export WEIR_CONDA=conda",
		pinned: []string{"tests/real/install-oldest.sh"},
	}
	macOSTarget = rustTarget("aarch64-apple-darwin")
	arm64Target = rustTarget("aarch64-unknown-linux-gnu")
	arm64Tools  = &tool{
		name:   "gcc and qemu for arm64",
		probe:  "command -v qemu-aarch64 && command -v python3 && echo '#include <stdio.h>' | aarch64-linux-gnu-gcc -E -",
		debian: "gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user python3",
	}
	newestAPIServer = &tool{name: "the newest kube-apiserver", pinned: []string{"tests/real/install-newest.sh"}}
	cilium          = &tool{name: "Cilium's agent", pinned: []string{"tests/real/install-cilium.sh"}}
	jobSet          = &tool{name: "JobSet", pinned: []string{"tests/real/install-jobset.sh"}}
	certManager     = &tool{name: "cert-manager", pinned: []string{"tests/real/install-cert-manager.sh"}}

	chartHAProxy = &tool{
		name: "the chart's HAProxy", probe: "command -v apt-get && test -e /usr/share/keyrings/debian-archive-keyring.gpg",
		hint: "run on Debian", pinned: []string{"tests/real/install-haproxy.sh"},
	}
	realNodes = &tool{
		name: "a cluster with real nodes",
		probe: `[ -n "$WEIR_CLUSTER" ] || { [ "$(id -u)" = 0 ] && unshare --user true &&
			command -v apt-get && command -v ip && command -v mvn && ` + hasConda + `; }`,
		hint: "run as root on Debian 12 with micromamba, maven and iproute2, or see WEIR_CLUSTER in tests/real/README.md",
	}
)

// rustTarget is Rust's standard library for another platform.
func rustTarget(triple string) *tool {
	return &tool{
		name: "Rust for " + triple, probe: "command -v rustup", hint: "install Rust with rustup",
		pinned: []string{"rustup", "target", "add", triple},
	}
}

// remedy is what a person must do if the gate cannot install the tool.
func (t *tool) remedy() string { return cmp.Or(t.hint, "sudo apt-get install "+t.debian) }

func (t *tool) isPresent(ctx context.Context) bool {
	return t.probe == "" || exec.CommandContext(ctx, "sh", "-c", t.probe).Run() == nil
}

// install provides the tool. isAvailable is false if that is impossible on this machine, and ok if a step failed.
func (t *tool) install(ctx context.Context, s settings, r *report) (isAvailable, ok bool) {
	if !t.isPresent(ctx) {
		if t.debian == "" || !s.hasAPT {
			return false, true
		}
		r.notef("installing Debian's package %s", t.debian)
		script := "apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends " + t.debian
		if outcome := (command{args: []string{"sh", "-c", script}}).run(ctx, func([]byte) {}); outcome.err != nil {
			r.notef("cannot install %s:\n%s", t.debian, outcome.text())
		}
		if !t.isPresent(ctx) {
			return false, true
		}
	}
	if t.pinned == nil {
		return true, true
	}
	var directory string
	keep := func(line []byte) { directory = strings.TrimSpace(string(line)) }
	if !(step{name: "install " + t.name, args: t.pinned, onLine: keep}).run(ctx, s, r) {
		return false, false
	}
	if t.isOnPath {
		os.Setenv("PATH", directory+string(os.PathListSeparator)+os.Getenv("PATH"))
	}
	return true, true
}

// hasAPT reports whether this process may install Debian's packages.
func hasAPT() bool {
	_, err := exec.LookPath("apt-get")
	return err == nil && os.Geteuid() == 0
}
