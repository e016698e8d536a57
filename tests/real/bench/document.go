// Publishing results to a Markdown file.

package main

import (
	"fmt"
	"os"
	"strings"
)

// endMarker ends a generated section of a document. The section starts with a comment that holds its command.
const endMarker = "<!-- end -->"

// publish replaces the command's generated section of the file with tables.
func publish(file, command, tables string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	marker := "<!-- " + command + " -->\n"
	before, rest, _ := strings.Cut(string(text), marker)
	old, after, found := strings.Cut(rest, endMarker)
	if !found || strings.Contains(old, "<!--") {
		return fmt.Errorf("%s has no section between %q and %q", file, marker, endMarker)
	}
	return os.WriteFile(file, []byte(before+marker+tables+endMarker+after), 0o644)
}
