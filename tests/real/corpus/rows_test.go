// Parsing the request corpus.

package corpus

import (
	"bufio"
	_ "embed"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// row is one corpus request. Its path may contain placeholders.
type row struct {
	id, method, path string
	header           http.Header
	auth             string
	note             string
}

// The corpus: the recorded requests, and regression cases added since.
var (
	//go:embed requests.tsv
	requestsTable string
	//go:embed found.tsv
	foundTable string
)

const rowColumns = 7

func readRows(t *testing.T) []row {
	t.Helper()
	var rows []row
	lines := bufio.NewScanner(strings.NewReader(requestsTable + foundTable))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "#") || strings.HasPrefix(lines.Text(), "id\t") {
			continue
		}
		columns := strings.Split(lines.Text(), "\t")
		if len(columns) != rowColumns {
			t.Fatalf("%d columns, want %d: %q", len(columns), rowColumns, lines.Text())
		}
		rows = append(rows, row{columns[0], columns[1], columns[2], rowHeader(columns[3]), columns[4], columns[6]})
	}
	const recorded = 596
	if len(rows) <= recorded {
		t.Fatalf("%d rows, want those recorded, %d, and those found", len(rows), recorded)
	}
	return rows
}

// rowHeader parses "Name: value" pairs. Accept defaults to nil, which suppresses the header.
func rowHeader(text string) http.Header {
	header := http.Header{"Accept": nil}
	if text == "-" {
		return header
	}
	for _, pair := range strings.Split(text, " | ") {
		name, value, _ := strings.Cut(pair, ":")
		name = http.CanonicalHeaderKey(name)
		header[name] = append(header[name], strings.TrimSpace(value))
	}
	return header
}

// String formats the row for failure messages and for matching rulings.
func (r row) String() string {
	text := fmt.Sprintf("%s %s %s auth=%s", r.id, r.method, r.path, r.auth)
	for name, values := range r.header {
		if len(values) > 0 {
			text += fmt.Sprintf(" [%s: %s]", name, strings.Join(values, ", "))
		}
	}
	return text
}
