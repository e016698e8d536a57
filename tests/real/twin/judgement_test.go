// Tests that the comparison and the checks of recovery can fail. They need no cluster.

package twin

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
)

func second(n int) time.Time { return time.Unix(int64(n), 0) }

// failing is a history of operations that fail in a row. Each takes the given number of seconds.
func failing(from, count, seconds int) (h history) {
	for i := range count {
		began := from + i*(seconds+1)
		h.failures = append(h.failures, failure{second(began), second(began + seconds), io.EOF})
	}
	return h
}

func TestComparisonFindsEachSymptom(t *testing.T) {
	failsAt := func(n int) history { return failing(n, 1, 1) }
	reachesAt := func(n int) history { return history{progress: []progress{{at: second(n), stamp: second(5)}}} }
	mayFailEarly := difference{symptoms: []symptom{earlyFailure}}
	mayBeLate := difference{maxDelay: 30 * time.Second}
	for name, c := range map[string]struct {
		ours, theirs history
		listed       difference
		want         []symptom
	}{
		"both fail":             {ours: failsAt(15), theirs: failsAt(6)},
		"ours fails at first":   {ours: failsAt(6), want: []symptom{earlyFailure}},
		"ours fails for longer": {ours: failsAt(30), theirs: failsAt(6), want: []symptom{laterFailure}},
		"only ours has started": {ours: history{lists: 1}},
		"ours lists again":      {ours: history{lists: 3}, theirs: history{lists: 2}, want: []symptom{newList}},
		"ours is deposed":       {ours: history{losses: 1}, want: []symptom{lostLeadership}},
		"ours is a little late": {ours: reachesAt(26), theirs: reachesAt(6)},
		"ours is too late":      {ours: reachesAt(27), theirs: reachesAt(6), want: []symptom{delay}},
		"ours never catches up": {theirs: reachesAt(6), want: []symptom{delay}},

		"21 failures against one":    {ours: failing(6, 21, 0), theirs: failsAt(6), want: []symptom{moreFailures}},
		"failures within the margin": {ours: failing(6, 8, 0), theirs: failsAt(6)},
		"failures beyond the margin": {ours: failing(6, 10, 0), theirs: failsAt(6), want: []symptom{moreFailures}},
		"ours fails, theirs hangs":   {ours: failing(6, 22, 0), theirs: failing(6, 2, 10)},
		"ours hangs once more":       {ours: failing(6, 2, 10), theirs: failing(6, 1, 10)},
		"ours hangs twice more":      {ours: failing(6, 3, 10), theirs: failing(6, 1, 10), want: []symptom{moreFailures}},

		"listed failures":            {ours: failing(2, 20, 0), listed: mayFailEarly},
		"listed failures go on":      {ours: failing(2, 21, 0), listed: mayFailEarly, want: []symptom{laterFailure}},
		"a listed new list":          {ours: history{lists: 2}, listed: difference{symptoms: []symptom{newList}}},
		"a listed delay":             {ours: reachesAt(36), theirs: reachesAt(6), listed: mayBeLate},
		"a listed delay is too long": {ours: reachesAt(37), theirs: reachesAt(6), listed: mayBeLate, want: []symptom{delay}},
	} {
		trial := period{injected: second(0), held: second(2), healed: second(40), end: second(220)}
		var got []symptom
		for _, f := range compare(c.ours, c.theirs, trial, 20*time.Second, c.listed) {
			got = append(got, f.symptom)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestRecoveryNeedsEveryClient(t *testing.T) {
	theirs := &run{route: route{name: direct}}
	ours := &run{route: route{name: single}}
	theirs.journal.reach(second(11))
	ours.journal.reach(second(9))
	if checkRecovered([]*run{theirs, ours}, second(10)) == nil {
		t.Error("a client without progress counts as recovered")
	}
	ours.journal.reach(second(11))
	if err := checkRecovered([]*run{theirs, ours}, second(10)); err != nil {
		t.Error(err)
	}
}

func TestAListAloneDoesNotShowThatAClientIsServed(t *testing.T) {
	var j journal
	for _, stamp := range []time.Time{{}, second(1), second(1)} {
		j.reach(stamp)
		if j.checkAdvanced() == nil {
			t.Errorf("the client counts as served at %s", clock(stamp))
		}
	}
	j.reach(second(2))
	if err := j.checkAdvanced(); err != nil {
		t.Error(err)
	}
}

func TestContentsShowEachMissedEvent(t *testing.T) {
	old := &metav1.ObjectMeta{Name: "old", ResourceVersion: "1"}
	for name, deliver := range map[string]func(*store) error{
		"added":    func(s *store) error { return s.Add(&metav1.ObjectMeta{Name: "new", ResourceVersion: "2"}) },
		"modified": func(s *store) error { return s.Update(&metav1.ObjectMeta{Name: "old", ResourceVersion: "2"}) },
		"deleted":  func(s *store) error { return s.Delete(old) },
		"listed":   func(s *store) error { return s.Replace(nil, "") },
	} {
		theirs := &store{journal: &journal{}}
		ours := &store{journal: &journal{}}
		runs := []*run{{route: route{name: direct}, contents: theirs}, {route: route{name: single}, contents: ours}}
		if err := errors.Join(theirs.Replace([]any{old}, ""), ours.Replace([]any{old}, ""), deliver(theirs)); err != nil {
			t.Fatal(err)
		}
		if checkContents(runs) == nil {
			t.Errorf("%s: the contents count as equal", name)
		}
		if err := errors.Join(deliver(ours), checkContents(runs)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRecoveryNeedsMirrors(t *testing.T) {
	for _, c := range []struct {
		status      int
		source      string
		isRecovered bool
	}{
		{http.StatusOK, "mirror", true},
		{http.StatusOK, "passed; not mirrored", false},
		{http.StatusOK, "", false},
		{http.StatusTooManyRequests, "mirror", false},
	} {
		weir := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
			response.Header().Set(client.AnsweredByHeader, c.source)
			response.WriteHeader(c.status)
		}))
		t.Cleanup(weir.Close)
		if err := checkMirrors(t.Context(), client.New(client.Endpoint{URL: weir.URL}, "", "twin")); (err == nil) != c.isRecovered {
			t.Errorf("status %d, answered by %q: got %v", c.status, c.source, err)
		}
	}
}
