// Tests of the FlowSchema on a real apiserver.

package deploy

import (
	"fmt"
	"net/http"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

// The headers in which kube-apiserver reports how it classified a request.
const (
	flowSchemaHeader    = "X-Kubernetes-PF-FlowSchema-UID"
	priorityLevelHeader = "X-Kubernetes-PF-PriorityLevel-UID"
)

// TestOwnRequestsAreInTheSystemPriorityLevel sends requests with each of weir's identities.
func TestOwnRequestsAreInTheSystemPriorityLevel(t *testing.T) {
	const agent, flowControl = "weir-deploy/priority", "/apis/flowcontrol.apiserver.k8s.io/v1/"
	p := must(installed())(t)
	admin, shard := p.Upstream(cluster.AdminToken, agent), p.Upstream(p.shardToken(t), agent)
	defer admin.Close()
	defer shard.Close()
	certificate := must(p.Certificate(cluster.ClientCertificate{Name: "proxy", Issuer: cluster.FrontProxyCA}))(t)
	frontProxy := client.NewWithCertificate(admin.Endpoint, certificate, "", agent)
	defer frontProxy.Close()
	var schema, level metav1.PartialObjectMetadata
	pods.Get(t, p.Cluster, flowControl+"flowschemas/weir", &schema)
	pods.Get(t, p.Cluster, flowControl+"prioritylevelconfigurations/system", &level)

	asProxy := http.Header{"Impersonate-User": {userName(namespace, "weir-proxy")}}
	group := find(t, "upstream/src/pool/front_proxy_check.rs", `^const GROUP: &str = "(.*)";$`)
	for _, c := range []struct {
		name    string
		sender  *client.Client
		request client.Request
	}{
		{"a shard's list", shard, client.Request{Path: "/api/v1/pods?limit=1"}},
		{"a shard's list in a namespace", shard, client.Request{Path: "/api/v1/namespaces/default/pods?limit=1"}},
		{"a shard's discovery", shard, client.Request{Path: "/api/v1"}},
		{"a proxy's discovery", admin, client.Request{Path: "/api/v1", Header: asProxy}},
		{"the check of a front-proxy connection", frontProxy, selfReview(group)},
	} {
		// The apiserver learns of the FlowSchema through an informer.
		wait.Eventually(t, c.name+" is in the level system", patience, func() error {
			response := c.sender.Must(t, c.request)
			gotSchema, gotLevel := response.Header.Get(flowSchemaHeader), response.Header.Get(priorityLevelHeader)
			if gotSchema != string(schema.UID) || gotLevel != string(level.UID) {
				return fmt.Errorf("status %d, FlowSchema %q, priority level %q", response.Status, gotSchema, gotLevel)
			}
			return nil
		})
	}
	other := frontProxy.Must(t, selfReview("developers"))
	if got := other.Header.Get(flowSchemaHeader); got == "" || got == string(schema.UID) {
		t.Errorf("a forwarded user has the FlowSchema %q", got)
	}
}

// selfReview is a front proxy's SelfSubjectReview for a user in group.
func selfReview(group string) client.Request {
	return client.Request{
		Method: http.MethodPost,
		Path:   "/apis/authentication.k8s.io/v1/selfsubjectreviews",
		Header: http.Header{"Content-Type": {"application/json"}, "X-Remote-User": {"weir:nobody:0"}, "X-Remote-Group": {group}},
		Body:   []byte(`{"kind":"SelfSubjectReview","apiVersion":"authentication.k8s.io/v1"}`),
	}
}
