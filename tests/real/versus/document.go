// Publishing results to a Markdown file.

package main

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
)

// endMark ends a generated section of a document. The section starts with a comment that holds its command.
const endMark = "<!-- end -->"

// command returns the command that reproduces the run.
func (s settings) command() string {
	switch {
	case s.more:
		return "make bench VERSUS_MORE=1"
	case s.topology != "":
		return "make bench VERSUS_TOPOLOGY=" + s.topology
	}
	return "make bench"
}

// machine describes the CPU and kernel.
func machine() string {
	find := func(file, pattern string) string {
		text, _ := os.ReadFile(file)
		if found := regexp.MustCompile(pattern).FindSubmatch(text); found != nil {
			return string(found[1])
		}
		return "(unknown)"
	}
	return fmt.Sprintf("%d cores of %s, Linux %s", runtime.NumCPU(),
		find("/proc/cpuinfo", `model name\s*: (.+)`), find("/proc/sys/kernel/osrelease", `^(\d+\.\d+)`))
}

// publish replaces the command's generated section of the file with tables.
func publish(file, command, tables string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	mark := "<!-- " + command + " -->\n"
	before, rest, _ := strings.Cut(string(text), mark)
	old, after, found := strings.Cut(rest, endMark)
	if !found || strings.Contains(old, "<!--") {
		return fmt.Errorf("%s has no place between %q and %q", file, mark, endMark)
	}
	return os.WriteFile(file, []byte(before+mark+tables+endMark+after), 0o644)
}
