// Writing JobSets and their Jobs, and reading what JobSet has made of them.

package jobset

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/diff"
	"sigs.k8s.io/yaml"
)

const (
	jobSetsPath  = "/apis/jobset.x-k8s.io/v1alpha2/namespaces/" + namespace + "/jobsets"
	jobsPath     = "/apis/batch/v1/namespaces/" + namespace + "/jobs"
	servicesPath = "/api/v1/namespaces/" + namespace + "/services"

	jobsPerSet  = 4
	maxRestarts = 1
)

// manifest includes the defaults of JobSet's webhook, which is not registered.
const manifest = `
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata: {name: %s}
spec:
  suspend: %t
  failurePolicy: {maxRestarts: %d}
  successPolicy: {operator: All}
  startupPolicy: {startupPolicyOrder: AnyOrder}
  network: {enableDNSHostnames: true, publishNotReadyAddresses: true}
  replicatedJobs:
    - name: workers
      replicas: %d
      template:
        spec:
          completionMode: Indexed
          completions: 1
          parallelism: 1
          backoffLimit: 0
          template:
            spec:
              restartPolicy: OnFailure
              containers:
                - name: worker
                  image: registry.example/train:1
                  command: [train, --epochs, "10"]
                  resources: {requests: {cpu: "4", memory: 16Gi}}
`

// The patches of a Job's status with which the test stands in for the Job controller.
const (
	completeStatus = `{"status": {"startTime": "2026-01-01T00:00:00Z", "completionTime": "2026-01-01T00:01:00Z",
		"succeeded": 1, "completedIndexes": "0", "conditions": [
		{"type": "SuccessCriteriaMet", "status": "True", "lastTransitionTime": "2026-01-01T00:01:00Z"},
		{"type": "Complete", "status": "True", "lastTransitionTime": "2026-01-01T00:01:00Z"}]}}`
	failedStatus = `{"status": {"startTime": "2026-01-01T00:00:00Z", "failed": 1, "conditions": [
		{"type": "FailureTarget", "status": "True", "reason": "BackoffLimitExceeded", "lastTransitionTime": "2026-01-01T00:01:00Z"},
		{"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded", "lastTransitionTime": "2026-01-01T00:01:00Z"}]}}`
)

// jobSet has the fields that the test waits for.
type jobSet struct {
	metav1.ObjectMeta `json:"metadata"`
	Status            struct {
		Restarts             int
		TerminalState        string
		Conditions           []metav1.Condition
		ReplicatedJobsStatus []struct{ Succeeded, Suspended int }
	}
}

func (j jobSet) isSuspended() bool {
	return meta.IsStatusConditionTrue(j.Status.Conditions, "Suspended")
}

// jobCounts returns how many Jobs the status calls succeeded and suspended.
func (j jobSet) jobCounts() (succeeded, suspended int) {
	for _, status := range j.Status.ReplicatedJobsStatus {
		succeeded += status.Succeeded
		suspended += status.Suspended
	}
	return succeeded, suspended
}

func jobName(set string, index int) string { return fmt.Sprintf("%s-workers-%d", set, index) }

// incarnation names one of the JobSets that have had a name. Unlike the uid, it is equal in all sites.
func incarnation(name string, number int) string { return fmt.Sprintf("%s#%d", name, number) }

// create returns the uid.
func (s *site) create(ctx context.Context, name string, isSuspended bool) (string, error) {
	body, err := yaml.YAMLToJSON(fmt.Appendf(nil, manifest, name, isSuspended, maxRestarts, jobsPerSet))
	if err != nil {
		return "", err
	}
	response, err := s.admin.Write(ctx, http.MethodPost, jobSetsPath, body)
	if err != nil {
		return "", err
	}
	var created jobSet
	err = json.Unmarshal(response.Body, &created)
	return string(created.UID), err
}

func (s *site) setSuspended(ctx context.Context, name string, isSuspended bool) error {
	return s.patch(ctx, jobSetsPath+"/"+name, fmt.Sprintf(`{"spec": {"suspend": %t}}`, isSuspended))
}

func (s *site) patch(ctx context.Context, path, body string) error {
	_, err := s.admin.Write(ctx, http.MethodPatch, path, []byte(body))
	return err
}

func (s *site) delete(ctx context.Context, path string, policy metav1.DeletionPropagation) error {
	_, err := s.admin.Write(ctx, http.MethodDelete, path+"?propagationPolicy="+string(policy), nil)
	return err
}

// list reads a collection at the apiserver.
func list[T any](ctx context.Context, s *site, path string) ([]T, error) {
	response, err := s.admin.Write(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	var collection struct{ Items []T }
	err = json.Unmarshal(response.Body, &collection)
	return collection.Items, err
}

// descriptions has a text for each object, by its kind and name.
type descriptions map[string]string

var (
	uidPattern  = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	timePattern = regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ`)
)

// snapshot returns each JobSet, Job and Service in YAML, without what differs between two runs of the unsharded JobSet.
func (s *site) snapshot(ctx context.Context) (descriptions, error) {
	snapshot := descriptions{}
	for kind, path := range map[string]string{"JobSet": jobSetsPath, "Job": jobsPath, "Service": servicesPath + withoutAPIServer} {
		items, err := list[map[string]any](ctx, s, path)
		if err != nil {
			return nil, err
		}
		for _, item := range items {
			object := unstructured.Unstructured{Object: item}
			object.SetResourceVersion("")
			object.SetManagedFields(nil)
			text, err := yaml.Marshal(item)
			if err != nil {
				return nil, err
			}
			timeless := timePattern.ReplaceAllString(string(text), "TIME")
			snapshot[kind+" "+object.GetName()] = uidPattern.ReplaceAllStringFunc(timeless, s.nameUID)
		}
	}
	return snapshot, nil
}

// withoutAPIServer is the query that leaves the apiserver's own Service out.
const withoutAPIServer = "?fieldSelector=metadata.name!=kubernetes"

// nameUID returns a JobSet's incarnation, and one text for all other uids.
func (s *site) nameUID(uid string) string {
	if name, isKnown := s.incarnations[uid]; isKnown {
		return name
	}
	return "UID"
}

// compare returns an error that names the differing objects, and shows how the first few differ.
func compare(got, want descriptions) error {
	const shown = 5
	all := maps.Clone(got)
	maps.Copy(all, want)
	var differing []string
	var details []error
	for _, key := range slices.Sorted(maps.Keys(all)) {
		switch {
		case got[key] == want[key]:
			continue
		case got[key] == "":
			details = append(details, fmt.Errorf("%s is missing", key))
		case want[key] == "":
			details = append(details, fmt.Errorf("%s should not exist", key))
		default:
			details = append(details, fmt.Errorf("%s (-want +got):\n%s", key, diff.Diff(strings.Split(want[key], "\n"), strings.Split(got[key], "\n"))))
		}
		differing = append(differing, key)
	}
	if len(differing) == 0 {
		return nil
	}
	return fmt.Errorf("these objects differ: %s\n%w", strings.Join(differing, ", "), errors.Join(details[:min(shown, len(details))]...))
}
