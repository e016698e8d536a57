// Serving exec, attach and port-forward.

package fakekubelet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"time"

	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
)

// The stream protocols, headers and stream types that apiservers and kubectl use.
const (
	remoteCommand = "v4.channel.k8s.io"
	portForward   = "portforward.k8s.io"

	streamType = "streamType"
	errorType  = "error"
	stdinType  = "stdin"
	stdoutType = "stdout"
	stderrType = "stderr"
	dataType   = "data"
	portHeader = "port"
	pairHeader = "requestID"
)

// streamCreationTimeout is the timeout for the client to open the streams that its request announced.
const streamCreationTimeout = 20 * time.Second

// execSession is one exec or attach session, with its streams by type.
type execSession struct {
	ctx     context.Context
	streams map[string]httpstream.Stream
}

// exec runs a command.
func (k *Kubelet) exec(w http.ResponseWriter, r *http.Request) {
	args := r.URL.Query()["command"]
	if len(args) == 0 {
		http.Error(w, "no command", http.StatusBadRequest)
		return
	}
	k.serveRemote(w, r, args)
}

// attach attaches to a process that echoes its input.
func (k *Kubelet) attach(w http.ResponseWriter, r *http.Request) {
	k.serveRemote(w, r, []string{"cat"})
}

func (k *Kubelet) serveRemote(w http.ResponseWriter, r *http.Request, args []string) {
	opened, connection := upgrade(w, r, remoteCommand)
	if connection == nil {
		return
	}
	defer connection.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		<-connection.CloseChan()
		cancel()
	}()
	execution := execSession{ctx, map[string]httpstream.Stream{}}
	wanted := 1 // the error stream
	for _, parameter := range []string{"input", "output", "error"} {
		if r.URL.Query().Get(parameter) == "1" {
			wanted++
		}
	}
	deadline := time.After(streamCreationTimeout)
	for len(execution.streams) < wanted {
		select {
		case stream := <-opened:
			execution.streams[stream.Headers().Get(streamType)] = stream
		case <-deadline:
			return
		case <-ctx.Done():
			return
		}
	}
	fmt.Fprint(execution.streams[errorType], status(k.run(execution, args)))
}

// run runs a command over the streams of an execution.
func (k *Kubelet) run(execution execSession, args []string) error {
	command := exec.CommandContext(execution.ctx, args[0], args[1:]...)
	command.Dir = k.Dir
	for _, output := range []struct {
		to     *io.Writer
		stream httpstream.Stream
	}{{&command.Stdout, execution.streams[stdoutType]}, {&command.Stderr, execution.streams[stderrType]}} {
		if output.stream != nil {
			*output.to = output.stream
			defer output.stream.Close()
		}
	}
	if stdin := execution.streams[stdinType]; stdin != nil {
		pipe, err := command.StdinPipe() // with Stdin set directly, os/exec would wait for the stream to end
		if err != nil {
			return err
		}
		go func() {
			defer pipe.Close()
			_, _ = io.Copy(pipe, stdin) // the command need not read all of it
		}()
	}
	return command.Run()
}

// status formats a command's result as the Status for the error stream.
func status(err error) string {
	var exit *exec.ExitError
	switch {
	case err == nil:
		return `{"metadata":{},"status":"Success"}`
	case errors.As(err, &exit):
		return fmt.Sprintf(`{"metadata":{},"status":"Failure","reason":"NonZeroExitCode","message":"command terminated with exit code %d",
			"details":{"causes":[{"reason":"ExitCode","message":"%[1]d"}]}}`, exit.ExitCode())
	default:
		return fmt.Sprintf(`{"metadata":{},"status":"Failure","reason":"InternalError","message":%q}`, err)
	}
}

// portForward connects each pair of data and error streams to a loopback port.
func (k *Kubelet) portForward(w http.ResponseWriter, r *http.Request) {
	opened, connection := upgrade(w, r, portForward)
	if connection == nil {
		return
	}
	defer connection.Close()
	waiting := map[string]httpstream.Stream{} // streams whose partner has not arrived yet
	for {
		select {
		case <-connection.CloseChan():
			return
		case stream := <-opened:
			pair := stream.Headers().Get(pairHeader)
			other := waiting[pair]
			switch {
			case other == nil:
				waiting[pair] = stream
				continue
			case stream.Headers().Get(streamType) == dataType:
				go forward(stream, other)
			default:
				go forward(other, stream)
			}
			delete(waiting, pair)
		}
	}
}

// forward copies between a data stream and its port, with half-close. It reports a dial error on refusal.
func forward(stream, errorStream httpstream.Stream) {
	defer stream.Close()
	defer errorStream.Close()
	connection, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", stream.Headers().Get(portHeader)))
	if err != nil {
		fmt.Fprint(errorStream, err)
		return
	}
	defer connection.Close()
	go func() {
		_, _ = io.Copy(connection, stream)
		_ = connection.(*net.TCPConn).CloseWrite()
	}()
	_, _ = io.Copy(stream, connection)
}

// upgrade upgrades the connection to SPDY and returns a channel of the streams that the client opens.
func upgrade(w http.ResponseWriter, r *http.Request, protocol string) (<-chan httpstream.Stream, httpstream.Connection) {
	if _, err := httpstream.Handshake(r, w, []string{protocol}); err != nil {
		return nil, nil // Handshake has written the error response
	}
	opened := make(chan httpstream.Stream, 64)
	connection := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(stream httpstream.Stream, replied <-chan struct{}) error {
		go func() {
			<-replied
			opened <- stream
		}()
		return nil
	})
	return opened, connection
}
