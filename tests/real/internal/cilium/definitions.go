// Cilium's custom resource definitions.

package cilium

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"sigs.k8s.io/yaml"
)

const (
	// Group is the API group of Cilium's kinds.
	Group = "cilium.io"
	// DefinitionsPath is the collection of all definitions.
	DefinitionsPath = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
)

var definitionLine = regexp.MustCompile(`(?m)^\w+\.cilium\.io$`)

// Definitions returns the names of the definitions that Cilium's operator creates with the current values.
func (i *Installation) Definitions(ctx context.Context) ([]string, error) {
	dir, err := os.MkdirTemp(i.dir, "settings-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if err := writeFiles(dir, i.settings); err != nil {
		return nil, err
	}
	out, err := output(exec.CommandContext(ctx, i.program(), "--config-dir="+dir, "--print-definitions"))
	// The agent's log goes to stdout too.
	return definitionLine.FindAllString(out, -1), err
}

// Define creates those of Cilium's definitions that are missing, such as ciliumnodes.cilium.io, and waits until they are served.
func (i *Installation) Define(ctx context.Context, names ...string) error {
	var collections []string
	for _, name := range names {
		plural := strings.TrimSuffix(name, "."+Group)
		text, err := os.ReadFile(filepath.Join(i.tools, "definitions", plural+".yaml"))
		if err != nil {
			return err
		}
		var definition object
		if err := yaml.Unmarshal(text, &definition); err != nil {
			return err
		}
		if err := i.create(ctx, DefinitionsPath, definition); err != nil {
			return err
		}
		for _, version := range definition["spec"].(object)["versions"].([]any) {
			if version := version.(object); version["storage"] == true {
				collections = append(collections, "/apis/"+Group+"/"+version["name"].(string)+"/"+plural)
			}
		}
	}
	for _, collection := range collections {
		// The apiserver makes a kind's cache at its first use, and refuses this list until the cache has loaded.
		if err := i.await(ctx, collection+"?resourceVersion=0&labelSelector=none"); err != nil {
			return err
		}
	}
	return nil
}
