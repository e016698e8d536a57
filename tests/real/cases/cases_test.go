// Package cases verifies cases.txt: a case is covered if and only if a test that names it passed in this run.
package cases

import (
	"bufio"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/modes"
)

const (
	listFile = "../cases.txt"
	// knownCaseCount is the expected number of cases. It guards against accidental removals.
	knownCaseCount = 118
)

type entry struct {
	id, state, title string
}

type list struct {
	entries []entry
	open    int // the count stated in the file
}

func readList(t *testing.T) list {
	t.Helper()
	file, err := os.Open(listFile)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var l list
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		line := lines.Text()
		switch fields := strings.SplitN(line, " ", 3); {
		case strings.HasPrefix(line, "#"):
		case strings.HasPrefix(line, "open: "):
			if _, err := fmt.Sscanf(line, "open: %d", &l.open); err != nil {
				t.Fatal(err)
			}
		case len(fields) == 3:
			l.entries = append(l.entries, entry{fields[0], fields[1], fields[2]})
		default:
			t.Fatalf("unreadable line %q", line)
		}
	}
	return l
}

var joinedID = regexp.MustCompile(`^(?i:([a-z]{2})(\d{2}))$`)

// idsIn reads the ids in a test's name: parts like WR02, or pairs of parts like wr and 02.
func idsIn(name string) []string {
	var ids []string
	parts := strings.Split(strings.TrimPrefix(name, "Test"), "_")
	for i, part := range parts {
		if i+1 < len(parts) && len(part) == 2 {
			part += parts[i+1]
		}
		if id := joinedID.FindStringSubmatch(part); id != nil {
			ids = append(ids, strings.ToUpper(id[1])+"-"+id[2])
		}
	}
	return ids
}

// parseResults maps case IDs to the tests that name them, given the names of the tests that passed. Subtests and Rust's
// module paths name no case.
func parseResults(text string) map[string]string {
	passed := map[string]string{}
	for test := range strings.SplitSeq(text, "\n") {
		if strings.Contains(test, "/") {
			continue
		}
		for _, id := range idsIn(test[strings.LastIndex(test, ":")+1:]) {
			passed[id] = test
		}
	}
	return passed
}

// check returns the list's discrepancies with the results of the gate, or of the long mode.
func (l list) check(results map[string]string, isLong bool) (problems []string) {
	problem := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	open := 0
	ids := map[string]bool{}
	for _, e := range l.entries {
		passed := results[e.id]
		switch e.state {
		case "open":
			open++
			if passed != "" {
				problem("%s is called open, but %s passed: call it covered and lower the number", e.id, passed)
			}
		case "covered":
			if passed == "" && !isLong {
				problem("%s is called covered, but no test that names it passed", e.id)
			}
		case "long":
			if passed == "" && isLong {
				problem("%s is called covered in the long mode, but no test that names it passed", e.id)
			}
		default:
			problem("%s has the state %q, want open, covered or long", e.id, e.state)
		}
		if ids[e.id] {
			problem("%s is listed twice", e.id)
		}
		ids[e.id] = true
	}
	if open != l.open {
		problem("%d cases are open, the file says %d", open, l.open)
	}
	for id, test := range results {
		if !ids[id] && hasKnownPrefix(l, id) {
			problem("%s names %s, which is no case", test, id)
		}
	}
	return problems
}

func TestCaseListMatchesResults(t *testing.T) {
	path := os.Getenv("WEIR_RESULTS")
	if path == "" {
		t.Skip("needs the results of a whole run of `make test-all`")
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	l := readList(t)
	for _, problem := range l.check(parseResults(string(text)), modes.IsLong()) {
		t.Error(problem)
	}
	if len(l.entries) != knownCaseCount {
		t.Errorf("%d cases, want %d", len(l.entries), knownCaseCount)
	}
}

func TestOnlyAPassedTestCoversACase(t *testing.T) {
	l := list{entries: []entry{{id: "WR-02", state: "covered"}}}
	for results, isCovered := range map[string]bool{
		"TestWR02_Resume":        true,
		"watches::wr_02_resume":  true,
		"TestWR02_Resume/a":      false,
		"wr_02_helpers::resumes": false,
	} {
		if problems := l.check(parseResults(results), false); (len(problems) == 0) != isCovered {
			t.Errorf("%s: %v", results, problems)
		}
	}
}

// hasKnownPrefix reports whether any listed case has the ID's prefix. Other matches are ordinary words.
func hasKnownPrefix(l list, id string) bool {
	for _, e := range l.entries {
		if e.id[:2] == id[:2] {
			return true
		}
	}
	return false
}

func TestAnIDIsFoundInNames(t *testing.T) {
	for name, want := range map[string]string{
		"TestWR02_Resume": "[WR-02]", "wr_02_resume": "[WR-02]", "resume_wr02": "[WR-02]", "TestPG07_PG10_Pages": "[PG-07 PG-10]",
		"TestUTF8": "[]", "fnv1a64": "[]", "answers02": "[]", "sha_256": "[]",
	} {
		if found := fmt.Sprint(idsIn(name)); found != want {
			t.Errorf("%s: %s, want %s", name, found, want)
		}
	}
}
