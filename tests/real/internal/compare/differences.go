// Describing the differences between responses.

package compare

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Differences describes how got differs from want. It returns nil if they are equal.
func Differences(want, got Normalized) []string {
	if want.Status != got.Status {
		return []string{fmt.Sprintf("status %d, want %d\n got: %s\nwant: %s", got.Status, want.Status, truncate(got.Text()), truncate(want.Text()))}
	}
	var found []string
	names := map[string]bool{}
	for name := range want.Headers {
		names[name] = true
	}
	for name := range got.Headers {
		names[name] = true
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if g, w := got.Headers[name], want.Headers[name]; g != w {
			found = append(found, fmt.Sprintf("header %s is %q, want %q", name, g, w))
		}
	}
	if got.Body != want.Body {
		found = append(found, "body: "+firstDifference(got.Body, want.Body))
	}
	found = append(found, eventDifferences(want.Events, got.Events)...)
	if got.Ended != want.Ended {
		found = append(found, fmt.Sprintf("ended by the server: %v, want %v", got.Ended, want.Ended))
	}
	return found
}

func eventDifferences(want, got []string) []string {
	for i := range max(len(want), len(got)) {
		switch {
		case i >= len(got):
			return []string{fmt.Sprintf("%d events, want %d; first missing: %s", len(got), len(want), truncate(want[i]))}
		case i >= len(want):
			return []string{fmt.Sprintf("%d events, want %d; first extra: %s", len(got), len(want), truncate(got[i]))}
		case got[i] != want[i]:
			return []string{fmt.Sprintf("event %d: %s", i, firstDifference(got[i], want[i]))}
		}
	}
	return nil
}

// firstDifference formats two strings around their first difference.
func firstDifference(got, want string) string {
	same := 0
	for same < len(got) && same < len(want) && got[same] == want[same] {
		same++
	}
	from := max(0, same-80)
	return fmt.Sprintf("from byte %d\n got: …%s\nwant: …%s", same, truncate(got[from:]), truncate(want[from:]))
}

func truncate(text string) string {
	const maxBytes = 400
	if len(text) > maxBytes {
		text = text[:maxBytes] + "…"
	}
	return strings.ToValidUTF8(strings.ReplaceAll(text, "\x00", "␀"), "�")
}
