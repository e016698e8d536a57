// Package manual finds the shell blocks of the project's Markdown pages, and runs them as a reader would.
package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir.dev/tests/real/internal/cluster"
)

// Block is a fenced block of shell commands.
type Block struct {
	Page   string
	Line   int // of the opening fence
	Script string
	// NotRun is the reason in a comment `<!-- not run: REASON -->` on the line before the fence, or "".
	NotRun string
}

func (b Block) String() string { return fmt.Sprintf("%s:%d", b.Page, b.Line) }

var notRunComment = regexp.MustCompile(`^<!-- not run: (\S.*) -->$`)

// dataLanguages are the languages of blocks that hold no commands. Any other but sh is an error, so that commands
// cannot escape the tests under another name.
var dataLanguages = []string{"text", "yaml", "json", "promql", "go", "rust", "toml"}

// Checkout returns the root of the repository.
func Checkout() (string, error) {
	root, err := cluster.Root()
	return filepath.Join(root, "../.."), err
}

// Read returns a file of the checkout.
func Read(path string) (string, error) {
	root, err := Checkout()
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(root, path))
	return string(text), err
}

// Blocks returns the shell blocks of a page, whose path is relative to the checkout.
func Blocks(page string) ([]Block, error) {
	text, err := Read(page)
	if err != nil {
		return nil, err
	}
	return Parse(page, text)
}

// Parse returns the shell blocks in the text of a page. A block may be indented, as in a list item.
func Parse(page, text string) ([]Block, error) {
	var blocks []Block
	lines := strings.Split(text, "\n")
	for at := 0; at < len(lines); at++ {
		indent, language, isFence := strings.Cut(lines[at], "```")
		if !isFence || strings.TrimSpace(indent) != "" {
			continue
		}
		block := Block{Page: page, Line: at + 1}
		length := slices.Index(lines[at+1:], indent+"```")
		if length < 0 {
			return nil, fmt.Errorf("%s: the block is not closed", block)
		}
		if language == "sh" {
			block.NotRun = notRunReason(lines[:at])
			for _, line := range lines[at+1 : at+1+length] {
				block.Script += strings.TrimPrefix(line, indent) + "\n"
			}
			blocks = append(blocks, block)
		} else if !slices.Contains(dataLanguages, language) {
			return nil, fmt.Errorf("%s: the block's language is %q; use sh or one of %v", block, language, dataLanguages)
		}
		at += length + 1
	}
	return blocks, nil
}

func notRunReason(before []string) string {
	if len(before) == 0 {
		return ""
	}
	if match := notRunComment.FindStringSubmatch(strings.TrimSpace(before[len(before)-1])); match != nil {
		return match[1]
	}
	return ""
}
