// Checks of a client's results.

package unmodified

import (
	"errors"
	"fmt"
	"net/url"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
)

// verifyClient runs the scenario if it has not run yet, and checks one client's results.
func verifyClient(t *testing.T, name string) {
	t.Helper()
	f := clientByName(name)
	s, err := sharedScenario()
	switch {
	case err != nil:
		t.Fatal(err)
	case f.failure != nil:
		t.Errorf("%v; last events:%s", f.failure, latest(&f.events))
	}
	if err := difference(f.last, s.last); err != nil {
		t.Errorf("against upstream's list: %v", err)
	}
	for _, k := range resources {
		all := f.events.forResource(k)
		reportViolations(t, checkOrder(all, f.reportsEveryChange))
		if f.relists {
			continue
		}
		for _, phase := range noRelistPhases {
			reportViolations(t, checkNoRelist(all, phase))
			if f.reportsEveryChange {
				reportViolations(t, checkChanges(s.changesIn(phase, k), eventsInPhase(all, phase)))
			}
		}
		reportViolations(t, checkExpired(eventsInPhase(all, phaseRecovery), f.reportsEveryChange))
	}
	checkNotForwarded(t, s, f)
	t.Log(f.events.summary())
	if reflectors, ok := f.running.(*reflectorClient); ok {
		reflectors.checkTransport(t)
	}
}

func clientByName(name string) *testClient {
	for _, f := range testClients {
		if f.name == name {
			return f
		}
	}
	return nil
}

func reportViolations(t *testing.T, violations []string) {
	t.Helper()
	const maximum = 5
	for i, violation := range violations {
		if i == maximum {
			t.Errorf("… and %d more", len(violations)-maximum)
			return
		}
		t.Error(violation)
	}
}

func latest(events *eventLog) string {
	const maximum = 8
	text := ""
	for _, k := range resources {
		all := events.forResource(k)
		for _, s := range all[max(0, len(all)-maximum):] {
			text += fmt.Sprintf("\n%d: %s", s.phase, s)
		}
	}
	return text
}

// eventsInPhase returns the events of one phase.
func eventsInPhase(all []clientEvent, phase int) []clientEvent {
	var some []clientEvent
	for _, s := range all {
		if s.phase == phase {
			some = append(some, s)
		}
	}
	return some
}

// checkOrder checks that no object's revision decreases. If everything is set, it also rejects duplicates.
func checkOrder(all []clientEvent, reportsEveryChange bool) []string {
	var violations []string
	newest := map[string]uint64{}
	for _, s := range all {
		switch {
		case s.Key == "" || s.Type == dropped || s.RV == 0: // no object, or no revision
			continue
		case s.RV < newest[s.Key]:
			violations = append(violations, fmt.Sprintf("%s, after %d", s, newest[s.Key]))
		case s.RV == newest[s.Key] && reportsEveryChange && s.Type != listed:
			violations = append(violations, fmt.Sprintf("%s, again", s))
		}
		newest[s.Key] = max(newest[s.Key], s.RV)
	}
	return violations
}

// checkChanges checks that the client reported each change exactly once, in upstream's order. An object that
// leaves the selector counts as deleted.
func checkChanges(log []change, all []clientEvent) []string {
	var want, got []clientEvent
	for _, c := range log {
		switch {
		case c.after:
			want = append(want, clientEvent{Type: applied, Key: c.key, RV: c.rv})
		case c.before:
			want = append(want, clientEvent{Type: deleted, Key: c.key, RV: c.rv})
		}
	}
	for _, s := range all {
		if s.Type == applied || s.Type == deleted {
			got = append(got, s)
		}
	}
	position := uint64(0)
	for i := range min(len(want), len(got)) {
		g, w := got[i], want[i]
		if g.Type != w.Type || g.Key != w.Key || (w.RV != 0 && g.RV != w.RV) || g.RV <= position {
			return []string{fmt.Sprintf("change %d of %d is reported as %s after %d, want %s", i, len(want), g, position, w)}
		}
		position = g.RV
	}
	if len(got) != len(want) {
		return []string{fmt.Sprintf("%d changes reported, want %d", len(got), len(want))}
	}
	return nil
}

// checkNoRelist checks that the client neither relisted nor got a 410 during the phase.
func checkNoRelist(all []clientEvent, phase int) []string {
	var violations []string
	for _, s := range eventsInPhase(all, phase) {
		if s.Type == expired || s.Type == listing {
			violations = append(violations, fmt.Sprintf("phase %d: %s", phase, s))
		}
	}
	return violations
}

// checkExpired checks that the client got a 410 and, if everything is set, relisted exactly once.
func checkExpired(all []clientEvent, reportsEveryChange bool) []string {
	count := map[typ]int{}
	for _, s := range all {
		count[s.Type]++
	}
	if count[expired] == 0 || (reportsEveryChange && count[synced] != 1) {
		return []string{fmt.Sprintf("after the partition: %d expired watches and %d lists, want at least 1 and exactly 1", count[expired], count[synced])}
	}
	return nil
}

// checkNotForwarded checks that none of the client's requests for mirrored resources reached upstream, except those
// for compacted revisions, which upstream itself must reject, and slow passes within the bound of repeats.
func checkNotForwarded(t *testing.T, s *scenario, f *testClient) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	log := audit.NewLog(plane.Instances...)
	log.Fence(t, "clients-fence/"+f.name)
	for _, k := range resources {
		entries, err := log.Requests(audit.Filter{User: f.name, Resource: k.plural})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			uri, err := url.Parse(e.URI)
			if err != nil {
				t.Fatal(err)
			}
			from := client.RV(uri.Query().Get("resourceVersion"))
			// A list with a limit and a resourceVersion is an Exact list.
			isExact := e.Verb == "watch" || uri.Query().Has("limit")
			if isExact && from > 0 && from <= s.compactedRV {
				continue
			}
			if err := countSlowPass(e); err != nil {
				t.Errorf("request reached upstream: %s: %v", e, err)
			}
		}
	}
}

// countSlowPass fails unless a proxy has passed the request for slowness. An unmodified client cannot be made to repeat it.
func countSlowPass(e audit.Entry) error {
	var log client.AccessLog
	for _, proxy := range plane.Weir.Endpoints {
		log = append(log, proxy.AccessLog...)
	}
	passes, err := log.SlowPasses([]string{e.ID})
	if len(passes) == 0 {
		return errors.Join(errors.New("no slow pass"), err)
	}
	return client.CountAsRepeat(passes[0])
}
