// Credentials, and the reads that callers send.

package localauth

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	nodePrefix = "system:node:"
	nodesGroup = "system:nodes"
)

// credential is a client certificate or a bearer token.
type credential struct {
	description string
	certificate *tls.Certificate
	token       string
}

func (f fixture) certificate(name string, groups ...string) credential {
	f.t.Helper()
	certificate, err := f.plane.Certificate(cluster.ClientCertificate{Name: name, Groups: groups})
	if err != nil {
		f.t.Fatal(err)
	}
	return credential{description: fmt.Sprintf("certificate of %q in %q", name, groups), certificate: &certificate}
}

func (f fixture) kubelet(node string) credential { return f.certificate(nodePrefix+node, nodesGroup) }

// opaqueToken returns a token of the authentication webhook.
func opaqueToken(name string, groups ...string) credential {
	token := webhookToken(authenticationv1.UserInfo{Username: name, Groups: groups})
	return credential{description: fmt.Sprintf("token of %q in %q", name, groups), token: token}
}

// accountToken requests a token for a service account. It is bound to the object unless that is nil.
func (f fixture) accountToken(namespace, name string, object *authenticationv1.BoundObjectReference) credential {
	f.t.Helper()
	request := authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{BoundObjectRef: object}}
	body := f.write(http.MethodPost, core(namespace, "serviceaccounts")+"/"+name+"/token", request)
	if err := json.Unmarshal(body, &request); err != nil {
		f.t.Fatal(err)
	}
	return credential{description: fmt.Sprintf("token of %s/%s, bound to %v", namespace, name, object), token: request.Status.Token}
}

func boundTo(kind, name string) *authenticationv1.BoundObjectReference {
	return &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: kind, Name: name}
}

// connect returns a client that the caller closes.
func (c credential) connect(endpoint client.Endpoint) *client.Client {
	if c.certificate != nil {
		return client.NewWithCertificate(endpoint, *c.certificate, "", "localauth")
	}
	return client.New(endpoint, c.token, "localauth")
}

// list returns the request for a collection, or a get for an object, that a mirror can serve without a proof.
func list(path string, fieldSelector ...string) string {
	if len(fieldSelector) == 0 {
		return path + "?resourceVersion=0"
	}
	return path + "?resourceVersion=0&fieldSelector=" + url.QueryEscape(strings.Join(fieldSelector, ","))
}

func watch(path string, fieldSelector ...string) string {
	return list(path, fieldSelector...) + "&watch=1"
}

// legacyWatch returns a watch on a /watch/ path, for which the authorizers see no selectors.
func legacyWatch(path string, fieldSelector ...string) string {
	return list(strings.Replace(path, "/v1/", "/v1/watch/", 1), fieldSelector...)
}

func named(name string) string  { return "metadata.name=" + name }
func onNode(name string) string { return "spec.nodeName=" + name }

// outcome is the status of a response and its Weir-Answered-By header.
type outcome struct {
	status     int
	answeredBy string
}

func (o outcome) String() string { return fmt.Sprintf("%d (%s)", o.status, o.answeredBy) }

func (o outcome) isRefused() bool {
	return o.status == http.StatusForbidden || o.status == http.StatusUnauthorized
}

func (o outcome) isServedByMirror() bool {
	return o.status == http.StatusOK && strings.HasPrefix(o.answeredBy, "mirror")
}

// wasPermitted reports whether weir got past authorization, even if it then failed or passed the request.
func (o outcome) wasPermitted() bool {
	if o.answeredBy == "passed; options" {
		// weir passes most invalid reads before authorization. A wrong local allow of the others shows in its counter.
		return !o.isRefused()
	}
	return o.answeredBy != "passed; no permit" && o.answeredBy != "passed; not a read of objects"
}

// send sends a read. A watch is closed as soon as its headers have arrived.
func send(ctx context.Context, c *client.Client, path string) (outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := c.Open(ctx, client.Request{Path: path})
	if err != nil {
		return outcome{}, err
	}
	defer response.Body.Close()
	if !strings.Contains(path, "watch") {
		_, err = io.Copy(io.Discard, response.Body)
	}
	return outcome{response.StatusCode, response.Header.Get(client.AnsweredByHeader)}, err
}
