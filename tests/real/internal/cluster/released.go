// The binary and the chart of the last release.

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const (
	// ReleasedCommit is the last release.
	ReleasedCommit = "0f422e84"
	// ReleasedChart is the chart of ReleasedCommit, relative to the checkout. This command writes it:
	//
	//	git archive --prefix weir/ --output FILE COMMIT:deploy/chart
	ReleasedChart = "tests/real/deploy/testdata/chart-" + ReleasedCommit + ".tgz"
	// ReleasedBinaryEnv names a binary of ReleasedCommit, by its absolute path.
	ReleasedBinaryEnv = "WEIR_RELEASED_BIN"
)

// buildCommit builds the commit $1 as the file $2. A shared target directory would lose the binary under test.
const buildCommit = `
	source=$(mktemp -d)
	trap 'rm -rf "$source"' EXIT
	git archive "$1" | tar -xC "$source"
	cd "$source"
	cargo build --quiet --locked --package weir-cli --target-dir target
	install -D target/debug/weir "$2.$$"
	mv "$2.$$" "$2"`

// ProvideReleasedBinary sets ReleasedBinaryEnv if it is empty. The first call builds the binary.
func ProvideReleasedBinary(checkout string) error {
	if os.Getenv(ReleasedBinaryEnv) != "" {
		return nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	binary := filepath.Join(cache, "weir-released", ReleasedCommit, "weir")
	if _, err := os.Stat(binary); err != nil {
		build := exec.Command("bash", "-euo", "pipefail", "-c", buildCommit, "bash", ReleasedCommit, binary)
		build.Dir = checkout
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot build the commit %s; fetch it, or name its binary in %s: %w\n%s", ReleasedCommit, ReleasedBinaryEnv, err, out)
		}
	}
	return os.Setenv(ReleasedBinaryEnv, binary)
}
