// Intended differences between weir and upstream.

package compare

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
)

// Ruling is an intended difference between weir and upstream.
type Ruling struct {
	Name string
	// Request, Upstream and Weir match the printed request and the text of each response.
	Request, Upstream, Weir *regexp.Regexp
	// Extra matches additional text in weir's body, and Headers lists headers that may differ. Everything
	// else must be equal. If both are nil, any difference is allowed.
	Extra   *regexp.Regexp
	Headers []string
}

// rulingColumns are name, request, upstream, weir, extra, headers and reason.
const rulingColumns = 7

// ParseRulings parses a table of tab-separated columns, with "-" for an empty one. Each row needs a reason.
func ParseRulings(table string) ([]Ruling, error) {
	var rulings []Ruling
	for number, line := range strings.Split(table, "\n") {
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		columns := strings.Split(line, "\t")
		if len(columns) != rulingColumns || columns[rulingColumns-1] == "" {
			return nil, fmt.Errorf("line %d: %d columns, want %d, the last a reason", number+1, len(columns), rulingColumns)
		}
		ruling := Ruling{Name: columns[0]}
		for i, to := range []**regexp.Regexp{&ruling.Request, &ruling.Upstream, &ruling.Weir, &ruling.Extra} {
			if columns[i+1] == "-" {
				continue
			}
			pattern, err := regexp.Compile("(?s)" + columns[i+1])
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", number+1, err)
			}
			*to = pattern
		}
		if names := columns[rulingColumns-2]; names != "-" {
			ruling.Headers = strings.Split(names, ",")
		}
		rulings = append(rulings, ruling)
	}
	return rulings, nil
}

// Allows reports whether the ruling covers this difference.
func (r Ruling) Allows(request string, want, got Normalized) bool {
	if !matches(r.Request, request) || !matches(r.Upstream, want.Text()) || !matches(r.Weir, got.Text()) {
		return false
	}
	if r.Extra == nil && r.Headers == nil {
		return true
	}
	if r.Extra != nil {
		got.Body = r.Extra.ReplaceAllString(got.Body, "")
	}
	want.Headers, got.Headers = r.without(want.Headers), r.without(got.Headers)
	return len(Differences(want, got)) == 0
}

func (r Ruling) without(headers map[string]string) map[string]string {
	rest := maps.Clone(headers)
	for _, name := range r.Headers {
		delete(rest, name)
	}
	return rest
}

func matches(pattern *regexp.Regexp, text string) bool {
	return pattern == nil || pattern.MatchString(text)
}
