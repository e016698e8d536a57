// The cells in which a client of weir may be worse off, and their copies in the README and the manual.

package twin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/manual"
)

// difference excuses some symptoms of some clients. Timing may hide them, so it does not demand them.
type difference struct {
	faults []string
	// route is "" for every weir.
	route    routeName
	clients  []string
	symptoms []symptom
	// maxDelay replaces the bound on a delay, if it is set.
	maxDelay time.Duration
	reason   string
	// manualRow is the first cell of the row in which the manual tells users of the difference.
	manualRow string
}

const (
	brokenInstanceRow = "An apiserver freezes or loses etcd behind weir's only address"
	restartRow        = "All apiservers restart"
	authenticationRow = "An authentication webhook fails"
)

var differences = []difference{
	{
		faults:   []string{"apiserver-freezes", "apiserver-loses-etcd"},
		route:    balanced,
		clients:  []string{"new writer", "new pager", "new poller", "new Python watcher", "new Python writer"},
		symptoms: []symptom{earlyFailure},
		reason: "A new client shares weir's connections to the broken instance until weir has left them, within 30 s. " +
			"With `--upstream`, weir checks each instance itself.",
		manualRow: brokenInstanceRow,
	},
	{
		faults:   []string{"apiserver-freezes", "apiserver-loses-etcd"},
		route:    balanced,
		clients:  []string{"running Python writer"},
		symptoms: []symptom{earlyFailure},
		reason: "After a timeout, the direct client opens a new connection, which reaches the other instance. " +
			"weir needs up to 30 s to leave its connections.",
		manualRow: brokenInstanceRow,
	},
	{
		faults:    []string{"apiserver-freezes"},
		route:     balanced,
		clients:   []string{"new informer", "new custom informer", "new shard informer", "new Python watcher"},
		maxDelay:  60 * time.Second,
		reason:    "A watch that weir has passed in that time waits until its connection is found dead, as that of a running direct client does.",
		manualRow: brokenInstanceRow,
	},
	{
		faults:    []string{"apiserver-freezes", "apiserver-loses-etcd"},
		route:     balanced,
		clients:   []string{"new Secret informer"},
		symptoms:  []symptom{newList},
		maxDelay:  60 * time.Second,
		reason:    "A watch without a mirror that begins in that time stays at the broken instance, as that of a running direct client does.",
		manualRow: brokenInstanceRow,
	},
	{
		faults:    []string{"apiservers-restart"},
		clients:   []string{"new Python watcher"},
		symptoms:  []symptom{newList},
		reason:    "It lists the mirror's last state during the outage, and lists again afterwards. Its twin cannot list until then.",
		manualRow: restartRow,
	},
	{
		faults: []string{"authentication-fails"},
		clients: []string{
			"running informer", "running custom informer", "running shard informer",
			// These start if an apiserver still has their token in its cache.
			"new informer", "new custom informer", "new shard informer",
		},
		symptoms: []symptom{newList},
		maxDelay: 30 * time.Second,
		reason: "weir ends the watches of a revoked token, which the apiserver does not. " +
			"The apiserver responds with the same 401 when its webhook is down.",
		manualRow: authenticationRow,
	},
	{
		faults:    []string{"authentication-fails"},
		clients:   []string{"running Python watcher", "new Python watcher"},
		symptoms:  []symptom{earlyFailure, laterFailure},
		maxDelay:  30 * time.Second,
		reason:    "weir ends the watch as for an informer, and each attempt to resume gets 401.",
		manualRow: authenticationRow,
	},
}

// listedDifference merges the differences that apply to a client in a fault.
func listedDifference(f fault, r *run) (merged difference) {
	for _, d := range differences {
		if slices.Contains(d.faults, f.name) && cmp.Or(d.route, r.route.name) == r.route.name && slices.Contains(d.clients, r.name()) {
			merged.symptoms = append(merged.symptoms, d.symptoms...)
			merged.maxDelay = max(merged.maxDelay, d.maxDelay)
		}
	}
	return merged
}

// excuses is false for a delay, which always has a bound.
func (d difference) excuses(s symptom) bool { return s != delay && slices.Contains(d.symptoms, s) }

// row is the difference as the README's table has it.
func (d difference) row() string {
	var symptoms []string
	for _, s := range d.symptoms {
		symptoms = append(symptoms, string(s))
	}
	if d.maxDelay > 0 {
		symptoms = append(symptoms, fmt.Sprintf("%s of up to %.0f s", delay, d.maxDelay.Seconds()))
	}
	return fmt.Sprintf("| `%s` | %s | %s | %s | %s |", strings.Join(d.faults, "`, `"), cmp.Or(d.route, "any"),
		strings.Join(d.clients, ", "), strings.Join(symptoms, ", "), d.reason)
}

const (
	readmePage = "tests/real/twin/README.md"
	manualPage = "docs/guides/faults.md"
)

// tableRows returns the rows of the table in a section of a page, without its header.
func tableRows(t *testing.T, page, heading string) []string {
	text, err := manual.Read(page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(text, "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	rows := slices.DeleteFunc(strings.Split(section, "\n"), func(line string) bool { return !strings.HasPrefix(line, "| ") })
	if len(rows) == 0 {
		t.Fatalf("%s has no table under %q", page, heading)
	}
	return rows[1:]
}

func TestReadmeListsEachDifference(t *testing.T) {
	var want []string
	for _, d := range differences {
		want = append(want, d.row())
	}
	if got := tableRows(t, readmePage, "Where a client is worse off"); !slices.Equal(got, want) {
		t.Errorf("%s has\n%s\nwant\n%s", readmePage, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestReadmeListsEachFault(t *testing.T) {
	var got, want []string
	for _, row := range tableRows(t, readmePage, "What clients see") {
		got = append(got, strings.Split(row, "`")[1])
	}
	for _, f := range faults {
		want = append(want, f.name)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s has %v, want %v", readmePage, got, want)
	}
}

func TestManualTellsOfEachDifference(t *testing.T) {
	rows := tableRows(t, manualPage, "Where a client is worse off")
	used := map[int]bool{}
	for _, d := range differences {
		at := slices.IndexFunc(rows, func(row string) bool { return strings.HasPrefix(row, "| "+d.manualRow+" |") })
		if at < 0 {
			t.Fatalf("%s has no row %q", manualPage, d.manualRow)
		}
		used[at] = true
		bound := fmt.Sprintf("up to %.0f s", d.maxDelay.Seconds())
		if d.maxDelay > 0 && !strings.Contains(rows[at], bound) {
			t.Errorf("the row %q of %s lacks %q", d.manualRow, manualPage, bound)
		}
	}
	if len(used) != len(rows) {
		t.Errorf("%s has %d rows, but the differences name %d", manualPage, len(rows), len(used))
	}
}
