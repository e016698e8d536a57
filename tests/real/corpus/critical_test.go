// Comparisons of cluster-critical resources.

package corpus

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/compare"
)

// criticalResources lists cluster-critical resources and resources with their own field selectors, with expected counts.
var criticalResources = []struct {
	name, path, query string
	objects           int
}{
	{"ResourceSlices", "/apis/resource.k8s.io/v1/resourceslices", "", 2},
	{"ResourceSlices of a node", "/apis/resource.k8s.io/v1/resourceslices", "fieldSelector=spec.nodeName%3Dplot-1", 1},
	{"ResourceSlices of a driver", "/apis/resource.k8s.io/v1/resourceslices", "fieldSelector=spec.driver%3Dvalves.weir.test", 1},
	{"ResourceSlices of a driver on a node", "/apis/resource.k8s.io/v1/resourceslices", "fieldSelector=spec.driver%3Dmeters.weir.test,spec.nodeName%3Dplot-1", 1},
	{"ResourceSlices of a driver on another node", "/apis/resource.k8s.io/v1/resourceslices", "fieldSelector=spec.driver%3Dmeters.weir.test,spec.nodeName%3Dplot-2", 0},
	{"MutatingWebhookConfigurations", "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", "", 1},
	{"ValidatingWebhookConfigurations", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", "", 1},
	{"MutatingAdmissionPolicies", "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies", "", 1},
	{"MutatingAdmissionPolicyBindings", "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings", "", 1},
	{"ValidatingAdmissionPolicies", "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies", "", 1},
	{"ValidatingAdmissionPolicyBindings", "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings", "", 1},
	{"the FlowSchema of everybody else", "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas", "fieldSelector=metadata.name%3Dcatch-all", 1},
	{"the PriorityLevelConfiguration of everybody else", "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations", "fieldSelector=metadata.name%3Dcatch-all", 1},
	{"Services", "/api/v1/namespaces/orchard/services", "", 2},
}

// compareCriticalResources reads each of these in every mirrored encoding. It watches first, because a watch starts the
// mirror.
func compareCriticalResources(t *testing.T, p *comparer) {
	for _, kind := range criticalResources {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			for _, accept := range mirroredAccepts {
				for _, options := range []string{
					"watch=1&resourceVersion=0&timeoutSeconds=1",
					"watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1&timeoutSeconds=1",
					"resourceVersion=0", "limit=500",
				} {
					r := row{id: t.Name(), method: http.MethodGet, path: kind.path + "?" + options, auth: "admin", header: http.Header{"Accept": {accept}}}
					if kind.query != "" {
						r.path += "&" + kind.query
					}
					if accept == mirroredAccepts[0] {
						r.note = fmt.Sprintf("[200 json n=%d]", kind.objects)
					}
					if err := p.compareRow(t.Context(), r); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	t.Run("ComponentStatuses", func(t *testing.T) { compareComponents(t, p) })
}

// compareComponents compares ComponentStatuses after sorting them: an apiserver probes the components and
// lists them in the order in which they respond.
func compareComponents(t *testing.T, p *comparer) {
	r := row{id: t.Name(), method: http.MethodGet, path: "/api/v1/componentstatuses", auth: "admin", header: http.Header{"Accept": nil}}
	readers, err := p.open(t.Context(), r, compare.Request{Method: r.method, Path: r.path, Header: r.header})
	if err != nil {
		t.Fatal(err)
	}
	var normalized [2]compare.Normalized
	for i, reader := range []*compare.Reader{readers.want, readers.got} {
		response, err := reader.Await(0)
		if err != nil {
			t.Fatal(err)
		}
		var list map[string]json.RawMessage
		var items []json.RawMessage
		if err := json.Unmarshal(response.Body, &list); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(list["items"], &items); err != nil || len(items) == 0 {
			t.Fatalf("%d items, %v: %s", len(items), err, response.Body)
		}
		slices.SortFunc(items, func(a, b json.RawMessage) int { return slices.Compare(a, b) })
		if list["items"], err = json.Marshal(items); err != nil {
			t.Fatal(err)
		}
		if response.Body, err = json.Marshal(list); err != nil {
			t.Fatal(err)
		}
		normalized[i] = compare.Normalize(response, 0)
	}
	for _, problem := range compare.Differences(normalized[0], normalized[1]) {
		t.Error(problem)
	}
}
