// The clients that clients.py runs.

package twin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// startPython runs clients.py until the test ends, and returns its address. Connections wait until it has started.
func startPython(t *testing.T) string {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	interpreter, err := cluster.PythonBinary()
	must(err)
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(err)
	defer listener.Close()
	socket, err := listener.File()
	must(err)
	defer socket.Close()

	command := exec.CommandContext(t.Context(), interpreter, "clients.py")
	command.ExtraFiles = []*os.File{socket}
	command.Stderr = os.Stderr
	_, err = command.StdinPipe() // closes even if the test is killed
	must(err)
	must(command.Start())
	t.Cleanup(func() { _ = command.Wait() }) // the context has killed it
	return listener.Addr().String()
}

// inPython runs a role of clients.py.
func inPython(role string) func(context.Context, *run) {
	return func(ctx context.Context, r *run) {
		if err := followPython(ctx, r, role); ctx.Err() == nil {
			r.plane.t.Errorf("%s has ended: %v", r, err)
		}
	}
}

// followPython starts a client, and records its reports until ctx is done.
func followPython(ctx context.Context, r *run, role string) error {
	connection, err := net.Dial("tcp", r.plane.pythonAddress)
	if err != nil {
		return err
	}
	defer connection.Close()
	err = json.NewEncoder(connection).Encode(object{
		"role": role, "host": r.config.Host, "ca": string(r.config.CAData), "token": r.config.BearerToken, "agent": r.config.UserAgent,
		"namespace": namespace, "object_name": r.objectName() + "-python",
		"timeout": operationTimeout.Seconds(), "pause": operationPause.Seconds(),
	})
	context.AfterFunc(ctx, func() { connection.Close() })
	reports := json.NewDecoder(connection)
	for err == nil {
		var report pythonReport
		if err = reports.Decode(&report); err == nil {
			err = report.record(r)
		}
	}
	return err
}

// pythonReport is a line from clients.py. Its kind decides which other fields are set.
type pythonReport struct {
	Kind   string
	Began  time.Time
	Error  string
	URL    string
	Status int
	Source string
	Object *metav1.PartialObjectMetadata
	Items  []*metav1.PartialObjectMetadata
}

func (report pythonReport) record(r *run) error {
	switch report.Kind {
	case "response":
		target, err := url.Parse(report.URL)
		if err != nil {
			return err
		}
		r.tap.Record(target, report.Status, http.Header{client.AnsweredByHeader: {report.Source}})
	case "written":
		r.journal.reach(report.Began)
	case "failure":
		r.journal.fail(report.Began, errors.New(report.Error))
	case "list":
		var objects []any
		for _, item := range report.Items {
			objects = append(objects, item)
		}
		return r.contents.Replace(objects, "")
	case "ADDED", "MODIFIED":
		return r.contents.Update(report.Object)
	case "DELETED":
		return r.contents.Delete(report.Object)
	default:
		return fmt.Errorf("unknown report %q", report.Kind)
	}
	return nil
}
