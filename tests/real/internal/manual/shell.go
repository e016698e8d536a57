// A reader's shell.

package manual

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

// scriptTimeout ends a block that does not end by itself.
const scriptTimeout = 3 * time.Minute

// Shell runs commands in a directory that is both the reader's home and a checkout with deploy/ in it.
type Shell struct {
	Dir string
	// Env is the whole environment. Its PATH has the weir and kubectl under test before the test's own PATH.
	Env []string
}

// NewShell prepares dir, in which ~/.kube/config becomes a link to kubeconfig.
func NewShell(c *cluster.Cluster, dir, kubeconfig string) (*Shell, error) {
	root, err := Checkout()
	if err != nil {
		return nil, err
	}
	bin := filepath.Join(dir, "bin")
	s := &Shell{Dir: dir, Env: []string{"HOME=" + dir, "PATH=" + bin + ":" + os.Getenv("PATH"), "GOGC=" + os.Getenv("GOGC")}}
	return s, errors.Join(
		os.MkdirAll(bin, 0o700),
		os.MkdirAll(filepath.Join(dir, ".kube"), 0o700),
		os.Symlink(c.Program("kubectl"), filepath.Join(bin, "kubectl")),
		os.Symlink(cluster.WeirBinary(), filepath.Join(bin, "weir")),
		os.Symlink(filepath.Join(root, "deploy"), filepath.Join(dir, "deploy")),
		os.Symlink(kubeconfig, filepath.Join(dir, ".kube/config")),
	)
}

// Run runs a script until a command fails, also in a pipeline, and returns its stdout and stderr together.
func (s *Shell) Run(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	defer cancel()
	out, err := s.bash(ctx, script).CombinedOutput()
	return string(out), err
}

// Command returns a command that runs a program from the shell's PATH in place of the shell.
func (s *Shell) Command(name string, args ...string) *exec.Cmd {
	return s.bash(context.Background(), `exec "$0" "$@"`, append([]string{name}, args...)...)
}

// Start runs a script of one command in the background, with its output in NAME.log. The caller stops it.
func (s *Shell) Start(name, script string) (*cluster.Process, error) {
	return cluster.StartProcess(name, s.Dir, s.bash(context.Background(), "exec "+script))
}

func (s *Shell) bash(ctx context.Context, script string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, "bash", append([]string{"-euo", "pipefail", "-c", script}, args...)...)
	command.Dir, command.Env = s.Dir, s.Env
	// After a timeout, a child of the shell may still hold the output pipe.
	command.WaitDelay = 10 * time.Second
	return command
}
