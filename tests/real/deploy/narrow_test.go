// Tests that weir's accounts cannot do more than weir does with them.

package deploy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

func TestOptionalPermissionsFollowTheValues(t *testing.T) {
	const reviews, flagz, accounts = `["subjectaccessreviews"]`, `["/flagz"]`, `["serviceaccounts"]`
	for set, wanted := range map[string]string{
		"topology=single":                                       flagz + accounts,
		"clientCertificates.secretName=a":                       reviews + flagz + accounts,
		"serve.extraArgs={--client-ca-file=a}":                  reviews + flagz + accounts,
		"topology=sharded,proxy.extraArgs={--client-ca-file,a}": reviews + flagz + accounts,
		"localAuthorization.authorizers=RBAC":                   flagz + accounts,
		"localAuthorization.authorizers=none":                   "",
	} {
		text := must(template(t, namespace, "--set", set))(t)
		for _, rule := range []string{reviews, flagz, accounts} {
			if has := strings.Contains(text, rule); has != strings.Contains(wanted, rule) {
				t.Errorf("with %s, a rule for %s: %v", set, rule, has)
			}
		}
	}
	if !strings.Contains(weirRBAC(t).text, reviews) {
		t.Errorf("without --tokens-only, weir rbac lacks %s", reviews)
	}
}

func TestShardsCanChangeOnlyTheAnnotationOfATick(t *testing.T) {
	p := must(installed())(t)
	p.mustRun(t, "", "kubectl", "apply", "--server-side", "--filename", ticksFile)
	shard := p.Upstream(p.shardToken(t), "weir-deploy/shard")
	defer shard.Close()
	expect := func(path, patch string, status int, reason string) {
		t.Helper()
		request := client.Request{
			Method: http.MethodPatch, Path: path + "/weir-tick?dryRun=All",
			Header: http.Header{"Content-Type": {"application/merge-patch+json"}}, Body: []byte(patch),
		}
		// The apiserver learns of the role and the policy through informers.
		wait.Eventually(t, path+" "+patch, patience, func() error {
			if response := shard.Must(t, request); response.Status != status || !strings.Contains(string(response.Body), reason) {
				return fmt.Errorf("%d %s", response.Status, response.Body)
			}
			return nil
		})
	}
	const core, discovery = "/api/v1/namespaces/weir/", "/apis/discovery.k8s.io/v1/namespaces/weir/"
	for path, patches := range map[string][]string{
		core + "configmaps": {`{"data":{"a":"b"}}`, `{"immutable":true}`},
		core + "services":   {`{"spec":{"ports":[{"port":80}]}}`, `{"spec":{"externalIPs":["192.0.2.2"]}}`},
		discovery + "endpointslices": {
			`{"endpoints":[{"addresses":["192.0.2.1"]}]}`, `{"metadata":{"labels":{"kubernetes.io/service-name":"weir"}}}`,
		},
	} {
		for _, patch := range append(patches,
			`{"metadata":{"labels":null}}`,
			`{"metadata":{"finalizers":["weir.test/a"]}}`,
			`{"metadata":{"annotations":{"other":"a"}}}`,
			`{"metadata":{"annotations":{"weir.dev/tick":"`+strings.Repeat("0", 65)+`"}}}`,
		) {
			expect(path, patch, http.StatusForbidden, "only the annotation weir.dev/tick")
		}
		expect(path, `{"metadata":{"annotations":{"weir.dev/tick":"0123456789abcdef"}}}`, http.StatusOK, "0123456789abcdef")
	}
}
