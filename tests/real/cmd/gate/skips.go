// The list of tests that may be skipped.

package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// expectedSkip is one line of tests/skips.txt.
type expectedSkip struct {
	mode string
	job  *regexp.Regexp
	test *regexp.Regexp
}

type expectedSkips []expectedSkip

func readSkips(path string) (expectedSkips, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	skips, err := parseSkips(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return skips, nil
}

func parseSkips(text string) (expectedSkips, error) {
	var skips expectedSkips
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) != 3 || !slices.Contains([]string{"short", "plain", "existing", "always"}, fields[0]) {
			return nil, fmt.Errorf("%q: want short, plain, existing or always, then a job and a test", line)
		}
		job, err := regexp.Compile("^(?:" + fields[1] + ")$")
		if err != nil {
			return nil, err
		}
		test, err := regexp.Compile("^(?:" + fields[2] + ")$")
		if err != nil {
			return nil, err
		}
		skips = append(skips, expectedSkip{mode: fields[0], job: job, test: test})
	}
	return skips, nil
}

func (skips expectedSkips) allow(s settings, job, test string) bool {
	applies := map[string]bool{"short": !s.long, "plain": s.plain, "existing": s.existingCluster, "always": true}
	return slices.ContainsFunc(skips, func(skip expectedSkip) bool {
		return applies[skip.mode] && skip.job.MatchString(job) && skip.test.MatchString(test)
	})
}
