// Tests of finding shell blocks.

package manual

import (
	"slices"
	"strings"
	"testing"
)

// fenced turns tildes into the backticks that a raw string cannot hold.
func fenced(text string) string { return strings.ReplaceAll(text, "~~~", "```") }

func TestParseFindsShellBlocksAndTheirMarks(t *testing.T) {
	blocks, err := Parse("page.md", fenced(`~~~sh
first
~~~
<!-- not run: needs a kubelet -->
~~~sh
second
~~~
~~~text
output
~~~
<!-- not run: too far from its block -->

1. A step:
   ~~~sh
   third \
     --flag
   ~~~
<!-- not run: -->
~~~sh
fourth
~~~
`))
	wanted := []Block{
		{"page.md", 1, "first\n", ""},
		{"page.md", 5, "second\n", "needs a kubelet"},
		{"page.md", 14, "third \\\n  --flag\n", ""},
		{"page.md", 19, "fourth\n", ""},
	}
	if err != nil || !slices.Equal(blocks, wanted) {
		t.Errorf("%#v, %v", blocks, err)
	}
}

func TestParseRejectsBlocksThatWouldEscapeTheTests(t *testing.T) {
	for _, text := range []string{"~~~bash\nls\n~~~\n", "~~~console\n$ ls\n~~~\n", "~~~\nls\n~~~\n", "~~~sh\nls\n"} {
		if _, err := Parse("page.md", fenced(text)); err == nil || !strings.HasPrefix(err.Error(), "page.md:1: ") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
