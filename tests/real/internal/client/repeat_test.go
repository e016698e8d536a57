// Tests of the repeats, against a scripted weir and with a paused clock. ordinary/ checks the log of the real one.

package client

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// answer is a scripted response. An empty reason means that a mirror answers.
type answer struct {
	reason, cause string
	after         time.Duration
	status        int
}

var (
	fromMirror = answer{status: http.StatusOK}
	slowReview = answer{"no permit", "SlowReview", time.Second, http.StatusOK}
	slowLoad   = answer{"mirror is loading", "", time.Second, http.StatusOK}
	slowProof  = answer{"freshness", "", 3 * time.Second, http.StatusOK}
)

// scriptedWeir gives its answers in turn, and then the last one for ever. It logs a request when its body is closed.
type scriptedWeir struct {
	log      *os.File
	answers  []answer
	requests int
	printed  strings.Builder
	repeats  *repeats
}

func newScriptedWeir(t *testing.T, answers ...answer) *scriptedWeir {
	log, err := os.Create(filepath.Join(t.TempDir(), "weir.log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	w := &scriptedWeir{log: log, answers: answers}
	w.repeats = newRepeats(&w.printed)
	return w
}

func (w *scriptedWeir) client(causes ...Cause) *Client {
	c := New(Endpoint{URL: "https://weir.test", AccessLog: AccessLog{w.log.Name()}}, "", "test").WithRepeats(causes...)
	c.http, c.repeater.repeats = &http.Client{Transport: w}, w.repeats
	return c
}

func (w *scriptedWeir) RoundTrip(request *http.Request) (*http.Response, error) {
	a := w.answers[min(w.requests, len(w.answers)-1)]
	w.requests++
	time.Sleep(a.after)
	id := fmt.Sprint("id-", w.requests)
	header := http.Header{AuditIDHeader: {id}, AnsweredByHeader: {"mirror"}}
	if a.reason != "" {
		header.Set(AnsweredByHeader, "passed; "+a.reason)
	}
	line := fmt.Sprintf(`INFO weir::access: request verb="list" path=%q source=%q`, request.URL.Path, a.reason)
	if a.cause != "" {
		line += " cause=" + a.cause
	}
	line += fmt.Sprintf(" seconds=%v audit_id=%q\n", a.after.Seconds(), id)
	return &http.Response{StatusCode: a.status, Header: header, Body: loggedBody{strings.NewReader(id), w.log, line}}, nil
}

type loggedBody struct {
	io.Reader
	log  io.Writer
	line string
}

func (b loggedBody) Close() error {
	_, err := io.WriteString(b.log, b.line)
	return err
}

const pods = "/api/v1/pods"

func TestSlowPassesAreRepeatedCountedAndPrinted(t *testing.T) {
	for _, path := range []string{pods, pods + "?watch=1"} {
		synctest.Test(t, func(t *testing.T) {
			w := newScriptedWeir(t, slowReview, slowLoad, slowProof, fromMirror)
			response, err := w.client().Open(t.Context(), Request{Path: path})
			if err != nil || !FromMirror(response.Header) {
				t.Fatalf("%s: %v, %v", path, response, err)
			}
			const want = "WEIR_REPEATS=1 [list /api/v1/pods (no permit SlowReview)]\n" +
				"WEIR_REPEATS=2 [list /api/v1/pods (mirror is loading)]\nWEIR_REPEATS=3 [list /api/v1/pods (freshness)]\n"
			if got := w.printed.String(); got != want || len(w.repeats.auditIDs) != 3 || w.repeats.auditIDs["id-4"] {
				t.Errorf("%s: printed\n%s, with the audit IDs %v", path, got, w.repeats.auditIDs)
			}
		})
	}
}

func TestOtherPassesAreNotRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		answer
		method string
		causes []Cause
	}{
		"a failed review":          {answer: answer{"no permit", "", time.Second, http.StatusOK}},
		"a denied review":          {answer: answer{"no permit", "Denied", time.Second, http.StatusOK}},
		"a refused caller":         {answer: answer{"no permit", "SlowReview", time.Second, http.StatusForbidden}},
		"a missing shard":          {answer: answer{"mirror is loading", "MissingShard", time.Second, http.StatusOK}},
		"a list that did not wait": {answer: answer{"mirror is loading", "", 0, http.StatusOK}},
		"a direct read":            {answer: answer{"freshness", "DirectRead", time.Second, http.StatusOK}},
		"another reason":           {answer: answer{"too old", "", time.Second, http.StatusOK}},
		"a cause under test":       {answer: slowProof, causes: []Cause{SlowReview}},
		"a write":                  {answer: slowReview, method: http.MethodDelete},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newScriptedWeir(t, c.answer, fromMirror)
			response, err := w.client(c.causes...).Send(t.Context(), Request{Method: c.method, Path: pods + "?watch=1&timeoutSeconds=1"})
			if err != nil || string(response.Body) != "id-1" || w.requests != 1 || w.printed.Len() > 0 {
				t.Errorf("%s: got %q and %v after %d requests, and printed %q", name, response.Body, err, w.requests, &w.printed)
			}
		})
	}
}

func TestAClientRepeatsOnlyIfAskedTo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newScriptedWeir(t, slowReview, fromMirror)
		c := New(w.client().Endpoint, "", "test")
		c.http = &http.Client{Transport: w}
		if FromMirror(c.Get(t, pods).Header) {
			t.Error("the read was repeated")
		}
	})
}

func TestAWatchThatWasClosedForAnotherCauseFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newScriptedWeir(t, answer{"no permit", "Denied", time.Second, http.StatusOK}, fromMirror)
		stream := w.client().MustWatch(t, pods+"?watch=1")
		if _, err := stream.Next(time.Second); FromMirror(stream.Header) || !errors.Is(err, errClosedWatch) {
			t.Errorf("got %v and %v", stream.Header, err)
		}
	})
}

func TestTheRepeatsOfAReadAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newScriptedWeir(t, slowReview)
		if _, err := w.client().Send(t.Context(), Request{Path: pods}); err == nil || w.requests != 1+maxRepeatsOfRead {
			t.Errorf("got %v after %d requests", err, w.requests)
		}
	})
}

func TestTheRepeatsOfAPackageAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newScriptedWeir(t)
		for range maxRepeatsOfPackage + 1 {
			w.answers = append(w.answers, slowReview, fromMirror)
		}
		for range maxRepeatsOfPackage {
			w.client().Get(t, pods)
		}
		if _, err := w.client().Send(t.Context(), Request{Path: pods}); err == nil || !strings.Contains(err.Error(), "used up") {
			t.Errorf("got %v", err)
		}
	})
}

func TestSlowPassesAreFoundInACommandsOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newScriptedWeir(t)
		const line = `{"target":"weir::access","fields":{"verb":"list","path":"/a","source":"no permit","cause":%q,"seconds":1.2,"audit_id":%q}}` + "\n"
		fmt.Fprintf(w.log, line+line, "SlowReview", "slow", "Denied", "denied")
		printed := func(id, by string) string {
			return "\tAudit-Id: " + id + "\n\tDate: today\n\tWeir-Answered-By: " + by + "\n"
		}
		slow := printed("discovery", "passed; not a read of objects") + printed("slow", "passed; no permit")
		for output, want := range map[string]int{slow: 1, slow + printed("denied", "passed; no permit"): 0, printed("served", "mirror"): 0} {
			if passes, err := (AccessLog{w.log.Name()}).SlowPassesIn(output); err != nil || len(passes) != want {
				t.Errorf("got %v and %v for\n%s", passes, err, output)
			}
		}
		if _, err := (AccessLog{w.log.Name()}).SlowPassesIn(printed("unlogged", "passed; no permit")); err == nil {
			t.Error("a request that is not in the log is no error")
		}
	})
}
