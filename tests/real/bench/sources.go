// Checking who answered the requests of an offload row.

package main

import (
	"errors"
	"fmt"
	"strings"
)

// minShare is the share of weir's responses that must come from the expected source.
const minShare = 0.99

// minMirrorShare is the share that mirrors must serve where weir may ask the apiserver instead: a read is small, or its
// proof is late because a start takes all cores. Those requests are part of weir's cost, and the row gives the share.
const minMirrorShare = 0.5

func isDirect(source string) bool { return source == "apiserver" }
func isPassed(source string) bool { return strings.HasPrefix(source, "passed") }

// isMirror excludes the source "list", whose initial events come from the apiserver.
func isMirror(source string) bool { return !isDirect(source) && !isPassed(source) && source != "list" }

// isMirrorOrDirectRead also accepts the sources of a small read that weir sends to the apiserver instead of proving it.
func isMirrorOrDirectRead(source string) bool {
	return isMirror(source) || source == "list" || source == "passed; freshness"
}

func (s *samples) mirrorShare() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return float64(countSources(s.sources, isMirror)) / float64(max(1, sum(s.sources)))
}

// shareRemark gives the mirrors' share of the responses, unless they served nearly all.
func (s *samples) shareRemark() string {
	if share := s.mirrorShare(); share < minShare {
		return fmt.Sprintf("%.0f %% from a mirror", 100*share)
	}
	return ""
}

func countSources(sources map[string]int, expected func(string) bool) (count int) {
	for source, n := range sources {
		if expected(source) {
			count += n
		}
	}
	return count
}

// check fails if a request failed, or if less than a share of the responses came from an expected source.
func (s *samples) check(title string, expected func(string) bool, share float64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch total := sum(s.sources); {
	case len(s.failures) > 0:
		return s.err(title)
	case total == 0:
		return fmt.Errorf("%s: no response", title)
	case float64(countSources(s.sources, expected)) < share*float64(total):
		return fmt.Errorf("%s: answered by %s", title, percentages(s.sources))
	}
	return nil
}

// checkSources checks that the apiserver answered the direct clients, and that weir served the others from a
// mirror, or passed them through if passed is set.
func checkSources(direct, proxied *samples, passed bool) error {
	expected := isMirror
	if passed {
		expected = isPassed
	}
	return errors.Join(direct.check("direct", isDirect, 1), proxied.check("weir", expected, minShare))
}

// checkSmallReads is like checkSources, but accepts direct reads as long as mirrors serve most.
func checkSmallReads(direct, proxied *samples) error {
	return errors.Join(direct.check("direct", isDirect, 1),
		proxied.check("weir", isMirrorOrDirectRead, minShare), proxied.check("weir", isMirror, minMirrorShare))
}

// checkCounted fails if the apiserver's metrics lack requests that the direct clients sent. The apiserver's own
// requests are subtracted when they end, so the count can be off by the few that are in flight.
func checkCounted(direct cost, sent int) error {
	const inFlight = 2
	if direct.requests < sent-inFlight {
		return fmt.Errorf("the apiserver counted %d of %d requests", direct.requests, sent)
	}
	return nil
}
