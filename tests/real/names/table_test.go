// Compares the table of built-in resources with the apiserver's discovery.

package names

import (
	"cmp"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const tablePath = "../../../core/src/built_in.tsv"

// builtIn returns the apiserver's own resources, each once, with the groups in order of priority.
func builtIn(t *testing.T) []metav1.APIResource {
	t.Helper()
	decode := func(path string, into any) {
		if err := json.Unmarshal(admin.Get(t, path).Body, into); err != nil {
			t.Fatal(err)
		}
	}
	var all []metav1.APIResource
	add := func(name string, paths ...string) {
		var own []metav1.APIResource
		for _, path := range paths {
			var list metav1.APIResourceList
			decode(path, &list)
			own = append(own, list.APIResources...)
		}
		own = slices.DeleteFunc(own, func(r metav1.APIResource) bool { return strings.Contains(r.Name, "/") })
		slices.SortStableFunc(own, func(a, b metav1.APIResource) int { return cmp.Compare(a.Name, b.Name) })
		for _, resource := range slices.CompactFunc(own, func(a, b metav1.APIResource) bool { return a.Name == b.Name }) {
			resource.Group = name
			all = append(all, resource)
		}
	}
	add("", "/api/v1")
	var groups metav1.APIGroupList
	decode("/apis", &groups)
	for _, served := range groups.Groups {
		var paths []string
		for _, version := range served.Versions {
			paths = append(paths, "/apis/"+version.GroupVersion)
		}
		if served.Name != group {
			add(served.Name, paths...)
		}
	}
	return all
}

func canWatch(resource metav1.APIResource) bool {
	return slices.Contains(resource.Verbs, "list") && slices.Contains(resource.Verbs, "watch")
}

func TestTableEqualsDiscovery(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(tablePath)
	if err != nil {
		t.Fatal(err)
	}
	var written []string
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") && !strings.HasSuffix(line, "\tgated\n") {
			written = append(written, line[:strings.LastIndex(line, "\t")])
		}
	}
	var served []string
	for _, r := range builtIn(t) {
		if r.SingularName != strings.ToLower(r.Kind) {
			t.Errorf("weir takes the kind %s for the singular, which is %q", r.Kind, r.SingularName)
		}
		watch := map[bool]string{true: "watch"}[canWatch(r)]
		cells := []string{r.Group, r.Name, r.Kind, strings.Join(r.ShortNames, ","), strings.Join(r.Categories, ","), watch}
		for index, cell := range cells {
			cells[index] = cmp.Or(cell, "-")
		}
		served = append(served, strings.Join(cells, "\t"))
	}
	if !slices.Equal(written, served) {
		t.Errorf("%s has:\n%s\n\nThe apiserver serves:\n%s", tablePath, strings.Join(written, "\n"), strings.Join(served, "\n"))
	}
}

func TestBuiltInAllowsAllThatIsMirroredOnDemand(t *testing.T) {
	t.Parallel()
	var want []string
	for _, r := range builtIn(t) {
		if canWatch(r) && !slices.Contains([]string{"leases", "secrets"}, r.Name) {
			want = append(want, r.Name+"."+r.Group)
		}
	}
	slices.Sort(want)
	if got := granted(t, "--built-in"); !slices.Equal(got, want) || !slices.Contains(got, "servicecidrs.networking.k8s.io") {
		t.Errorf("weir rbac --built-in allows\n%v, want\n%v", got, want)
	}
}
