// Checks of a client's results.

package clients

import (
	"fmt"
	"net/url"
	"testing"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
)

// judge runs the scenario if it has not run yet, and checks one client's results.
func judge(t *testing.T, name string) {
	t.Helper()
	f := named(name)
	s, err := told()
	switch {
	case err != nil:
		t.Fatal(err)
	case f.failure != nil:
		t.Errorf("%v; it showed, last:%s", f.failure, latest(&f.tale))
	}
	if err := difference(f.last, s.last); err != nil {
		t.Errorf("against upstream's list: %v", err)
	}
	for _, k := range kinds {
		all := f.tale.of(k)
		report(t, checkOrder(all, f.everything))
		if f.relists {
			continue
		}
		for _, chapter := range watched {
			report(t, checkWithoutList(all, chapter))
			if f.everything {
				report(t, checkChanges(s.written(chapter, k), in(all, chapter)))
			}
		}
		report(t, checkExpired(in(all, recovery), f.everything))
	}
	checkUnseen(t, s, f)
	t.Log(f.tale.count())
}

func named(name string) *follower {
	for _, f := range followers {
		if f.name == name {
			return f
		}
	}
	return nil
}

func report(t *testing.T, faults []string) {
	t.Helper()
	const most = 5
	for i, fault := range faults {
		if i == most {
			t.Errorf("… and %d more", len(faults)-most)
			return
		}
		t.Error(fault)
	}
}

func latest(tale *tale) string {
	const most = 8
	text := ""
	for _, k := range kinds {
		all := tale.of(k)
		for _, s := range all[max(0, len(all)-most):] {
			text += fmt.Sprintf("\n%d: %s", s.chapter, s)
		}
	}
	return text
}

// in returns the events of one chapter.
func in(all []shown, chapter int) []shown {
	var some []shown
	for _, s := range all {
		if s.chapter == chapter {
			some = append(some, s)
		}
	}
	return some
}

// checkOrder checks that no object's revision decreases. If everything is set, it also rejects duplicates.
func checkOrder(all []shown, everything bool) []string {
	var faults []string
	newest := map[string]uint64{}
	for _, s := range all {
		switch {
		case s.Key == "" || s.What == dropped || s.RV == 0: // no object, or no revision
			continue
		case s.RV < newest[s.Key]:
			faults = append(faults, fmt.Sprintf("%s, after %d", s, newest[s.Key]))
		case s.RV == newest[s.Key] && everything && s.What != listed:
			faults = append(faults, fmt.Sprintf("%s, again", s))
		}
		newest[s.Key] = max(newest[s.Key], s.RV)
	}
	return faults
}

// checkChanges checks that the client reported each change exactly once, in upstream's order. An object that
// leaves the selector counts as deleted.
func checkChanges(log []change, all []shown) []string {
	var want, got []shown
	for _, c := range log {
		switch {
		case c.after:
			want = append(want, shown{What: applied, Key: c.key, RV: c.rv})
		case c.before:
			want = append(want, shown{What: deleted, Key: c.key, RV: c.rv})
		}
	}
	for _, s := range all {
		if s.What == applied || s.What == deleted {
			got = append(got, s)
		}
	}
	position := uint64(0)
	for i := range min(len(want), len(got)) {
		g, w := got[i], want[i]
		if g.What != w.What || g.Key != w.Key || (w.RV != 0 && g.RV != w.RV) || g.RV <= position {
			return []string{fmt.Sprintf("change %d of %d is shown as %s after %d, want %s", i, len(want), g, position, w)}
		}
		position = g.RV
	}
	if len(got) != len(want) {
		return []string{fmt.Sprintf("%d changes are shown, want %d", len(got), len(want))}
	}
	return nil
}

// checkWithoutList checks that the client neither relisted nor got a 410 during the chapter.
func checkWithoutList(all []shown, chapter int) []string {
	var faults []string
	for _, s := range in(all, chapter) {
		if s.What == expired || s.What == listing {
			faults = append(faults, fmt.Sprintf("chapter %d: %s", chapter, s))
		}
	}
	return faults
}

// checkExpired checks that the client got a 410 and, if everything is set, relisted exactly once.
func checkExpired(all []shown, everything bool) []string {
	count := map[what]int{}
	for _, s := range all {
		count[s.What]++
	}
	if count[expired] == 0 || (everything && count[synced] != 1) {
		return []string{fmt.Sprintf("after the partition: %d refusals and %d lists, want at least 1, and 1", count[expired], count[synced])}
	}
	return nil
}

// checkUnseen checks that none of the client's requests for mirrored resources reached upstream, except those
// for compacted revisions, which upstream itself must reject.
func checkUnseen(t *testing.T, s *story, f *follower) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	log := audit.NewLog(plane.Instances...)
	log.Fence(t, "clients-fence/"+f.name)
	for _, k := range kinds {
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
			if isExact && from > 0 && from <= s.forgotten {
				continue
			}
			t.Errorf("upstream answered: %s", e)
		}
	}
}
