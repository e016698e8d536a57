// Tests of exec, attach, port-forward and cp.

package kubelet

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// assertAudited asserts that an apiserver logged the admin's request for a pod subresource with this verb,
// because kubectl silently falls back from one streaming protocol to the other.
func assertAudited(t *testing.T, verb, path string) {
	t.Helper()
	assertAuditedAs(t, "admin", verb, path)
}

// assertAuditedAs is like assertAudited, for any user.
func assertAuditedAs(t *testing.T, user, verb, path string) {
	t.Helper()
	log := audit.NewLog(plane.Instances...)
	wait.Eventually(t, "the audit log has "+verb+" "+path+" of "+user, waitTimeout, func() error {
		entries, err := log.Select(audit.Filter{Verb: verb, User: user})
		for _, entry := range entries {
			if strings.HasPrefix(entry.URI, path+"?") || entry.URI == path {
				return nil
			}
		}
		return errors.Join(err, errors.New("not found"))
	})
}

// TestUG03_ExecAttachAndPortForward checks input, output, end of input and the exit code over WebSocket and
// SPDY.
func TestUG03_ExecAttachAndPortForward(t *testing.T) {
	for _, transport := range transports {
		t.Run(transport.name, func(t *testing.T) {
			k := kubectlWith(t, transport.env)
			name, path := createPod(t)

			script := `cat; echo "to stderr" >&2; exit 3`
			out, stderr, err := k.run("first\nlast", "exec", "-i", name, "--", "sh", "-c", script)
			var exit *exec.ExitError
			if !errors.As(err, &exit) || exit.ExitCode() != 3 {
				t.Errorf("exec ended with %v, want code 3", err)
			}
			if out != "first\nlast" || !strings.Contains(stderr, "to stderr") {
				t.Errorf("exec printed %q and %q", out, stderr)
			}
			assertAudited(t, transport.verb, path+"/exec")

			if out := k.must("heard", "attach", "-i", name); !strings.Contains(out, "heard") {
				t.Errorf("attach printed %q", out)
			}
			assertAudited(t, transport.verb, path+"/attach")

			assertPortForward(t, k, name)
			assertAudited(t, transport.verb, path+"/portforward")
		})
	}
}

// TestAU13_ExecAndLogsWithClientCertificate runs exec and logs with a client certificate. Upstream's audit
// log must name the certificate's user.
func TestAU13_ExecAndLogsWithClientCertificate(t *testing.T) {
	for _, transport := range transports {
		t.Run(transport.name, func(t *testing.T) {
			user := "shown-for-" + transport.name
			k := kubectlWithCertificate(t, transport.env, cluster.ClientCertificate{Name: user, Groups: []string{"system:masters"}})
			name, path := createPod(t)
			if out := k.must("heard", "exec", "-i", name, "--", "cat"); out != "heard" {
				t.Errorf("exec printed %q", out)
			}
			assertAuditedAs(t, user, transport.verb, path+"/exec")
			backend.Log(podNamespace, name).Write("a line\n")
			if out := k.must("", "logs", name); out != "a line\n" {
				t.Errorf("logs printed %q", out)
			}
			assertAuditedAs(t, user, "get", path+"/log")
		})
	}
}

var forwardingLine = regexp.MustCompile(`Forwarding from 127\.0\.0\.1:(\d+) ->`)

// assertPortForward sends data through a forwarded port, half-closes the connection and reads the reply.
func assertPortForward(t *testing.T, k kubectl, name string) {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() {
		for {
			connection, err := server.Accept()
			if err != nil {
				return
			}
			go func() {
				defer connection.Close()
				received, _ := io.ReadAll(connection) // until the client half-closes
				fmt.Fprintf(connection, "heard %s", received)
			}()
		}
	}()
	ctx, cancel := context.WithCancel(t.Context())
	command := k.command(ctx, "port-forward", "pod/"+name, ":"+strconv.Itoa(server.Addr().(*net.TCPAddr).Port))
	out, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		cancel()
		_ = command.Wait() // it was killed
	}()
	line, err := bufio.NewReader(out).ReadString('\n')
	port := forwardingLine.FindStringSubmatch(line)
	if err != nil || port == nil {
		t.Fatalf("kubectl port-forward printed %q (%v)", line, err)
	}
	for round := range 3 {
		connection, err := net.Dial("tcp", "127.0.0.1:"+port[1])
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(connection, "round %d", round)
		_ = connection.(*net.TCPConn).CloseWrite()
		response, err := io.ReadAll(connection)
		if want := fmt.Sprintf("heard round %d", round); string(response) != want {
			t.Errorf("the forwarded port answered %q (%v), want %q", response, err, want)
		}
		connection.Close()
	}
}

// largeCopySize returns the number of bytes to copy. It exceeds all buffers on the path combined.
func largeCopySize() int64 {
	if modes.IsLong() {
		return 2 << 30
	}
	return 64 << 20
}

// TestUG07_LargeCopies copies a file into a container and back, over WebSocket and SPDY.
func TestUG07_LargeCopies(t *testing.T) {
	source := filepath.Join(t.TempDir(), "source")
	sum := writeTestFile(t, source, largeCopySize())
	for _, transport := range transports {
		t.Run(transport.name, func(t *testing.T) {
			k := kubectlWith(t, transport.env)
			name, _ := createPod(t)
			inside := t.TempDir() // the container shares the local file system
			k.must("", "cp", source, name+":"+inside+"/copy")
			if got := digest(t, inside+"/copy"); got != sum {
				t.Errorf("copied in: digest %s, want %s", got, sum)
			}
			outside := filepath.Join(t.TempDir(), "back")
			keepTarRunning(t, outside, largeCopySize())
			k.must("", "cp", name+":"+inside+"/copy", outside)
			if got := digest(t, outside); got != sum {
				t.Errorf("copied out: digest %s, want %s", got, sum)
			}
		})
	}
}

// keepTarRunning makes the container's tar exit only when the copy has its full size. With either protocol,
// and without weir too, kube-apiserver closes at the exit, and loses its unsent output at kubectl's next ping.
func keepTarRunning(t *testing.T, path string, size int64) {
	t.Helper()
	dir := t.TempDir()
	script := fmt.Sprintf(`#!/bin/sh
PATH=${PATH#*:} tar "$@" || exit
until [ -f '%s' ] && [ "$(wc -c < '%[1]s')" -ge %d ]; do sleep 0.1; done
`, path, size)
	if err := os.WriteFile(filepath.Join(dir, "tar"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// TestUG07_StalledExecSessionsUseBoundedMemory opens many exec sessions whose clients stop reading. weir must buffer little
// for each, other sessions must keep working, and the data must arrive intact once it is read.
func TestUG07_StalledExecSessionsUseBoundedMemory(t *testing.T) {
	const sessions, each = 20, 16 << 20
	source := filepath.Join(t.TempDir(), "source")
	sum := writeTestFile(t, source, each)
	for _, transport := range transports {
		t.Run(transport.name, func(t *testing.T) {
			k := kubectlWith(t, transport.env)
			name, _ := createPod(t)
			k.must("", "exec", name, "--", "true") // warm up one-time allocations
			before := residentBytes(t)
			var outputs []io.Reader
			var inputs []io.Closer
			for range sessions {
				// Keep the command running: kube-apiserver drops unread output a few seconds after it exits.
				command := k.command(t.Context(), "exec", "--stdin", name, "--", "cat", source, "-")
				in, err := command.StdinPipe()
				if err != nil {
					t.Fatal(err)
				}
				inputs = append(inputs, in)
				out, err := command.StdoutPipe()
				if err != nil {
					t.Fatal(err)
				}
				if err := command.Start(); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = command.Wait() })
				reader := bufio.NewReader(out)
				if _, err := reader.Peek(1); err != nil { // wait for the first byte, then stop reading
					t.Fatal(err)
				}
				outputs = append(outputs, reader)
			}
			for round := range 5 {
				if out := k.must("", "exec", name, "--", "echo", "round"); out != "round\n" {
					t.Errorf("concurrent exec %d printed %q", round, out)
				}
			}
			if growth := residentBytes(t) - before; growth > sessions<<20 {
				t.Errorf("weir holds %d KiB for %d sessions, want at most 1 MiB for each", growth>>10, sessions)
			}
			for i, output := range outputs[:modes.Pick(2, sessions)] {
				hash := sha256.New()
				if n, err := io.CopyN(hash, output, each); err != nil || fmt.Sprintf("%x", hash.Sum(nil)) != sum {
					t.Errorf("session %d: %d bytes differ from the file (%v)", i, n, err)
				}
				inputs[i].Close()
				if n, err := io.Copy(io.Discard, output); n != 0 || err != nil {
					t.Errorf("session %d: %d bytes after the end of the file (%v)", i, n, err)
				}
			}
		})
	}
}

// residentBytes returns weir's resident memory in bytes, or 0 in plain mode.
func residentBytes(t *testing.T) int64 {
	t.Helper()
	if plane.Weir.Process() == nil {
		return 0
	}
	bytes, err := cluster.ResidentBytes(plane.Weir.Process().PID())
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}

// writeTestFile writes a file with non-repeating content and returns its digest.
func writeTestFile(t *testing.T, path string, size int64) string {
	t.Helper()
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	out := bufio.NewWriter(file)
	for written := int64(0); written < size; {
		n, err := fmt.Fprintf(out, "%016x", written*2654435761)
		if err != nil {
			t.Fatal(err)
		}
		written += int64(n)
	}
	if err := out.Flush(); err != nil {
		t.Fatal(err)
	}
	return digest(t, path)
}

func digest(t *testing.T, path string) string {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

// TestAU03_RejectedUpgradeReturnsTheError runs exec on a nonexistent pod, and without permission.
func TestAU03_RejectedUpgradeReturnsTheError(t *testing.T) {
	k := kubectlWith(t, nil)
	_, stderr, err := k.run("", "exec", "absent", "--", "true")
	if err == nil || !strings.Contains(stderr, `pods "absent" not found`) {
		t.Errorf("exec into a missing pod: %v, %q", err, stderr)
	}
	name, path := createPod(t)
	if _, stderr, err = k.run("", "exec", "--as", "nobody", name, "--", "true"); err == nil || !strings.Contains(stderr, "orbidden") {
		t.Errorf("exec without permission: %v, %q", err, stderr)
	}
	for _, request := range backend.Requests() {
		if strings.Contains(request.URI, "/"+name+"/") {
			t.Errorf("the kubelet received %s", request.URI)
		}
	}
	if response := weirClient(t).Get(t, path); response.Status != http.StatusOK {
		t.Errorf("afterwards: %d", response.Status)
	}
}
