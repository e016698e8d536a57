// Tests of `weir doctor`.

package names

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/roles"
)

type check struct {
	Description, Result, Problem, Detail, Remedy string
	Rule                                         *rbacv1.PolicyRule
}

// diagnosis is the checks of one run.
type diagnosis []check

// doctor runs `weir doctor -o json`, and checks that its exit code and its verdict follow from the checks.
func doctor(t *testing.T, config string, flags ...string) diagnosis {
	t.Helper()
	code, stdout, stderr := run(t, append([]string{"doctor", "-o", "json", "--kubeconfig", config}, flags...)...)
	var report struct {
		Success    bool
		Categories []struct{ Checks []check }
	}
	if err := json.Unmarshal([]byte(stdout), &report); err != nil || stderr != "" {
		t.Fatalf("%v: %v\n%s%s", flags, err, stdout, stderr)
	}
	var checks diagnosis
	for _, category := range report.Categories {
		checks = append(checks, category.Checks...)
	}
	for _, c := range checks {
		if (c.Result == "success") != (c.Problem == "") || c.Problem == c.Description {
			t.Errorf("exactly the warnings and failures must state a problem: %+v", c)
		}
	}
	failed := slices.ContainsFunc(checks, func(c check) bool { return c.Result == "error" })
	if report.Success == failed || code != map[bool]int{true: 1}[failed] {
		t.Errorf("%v: exit code %d\n%s", flags, code, stdout)
	}
	return checks
}

// expect asserts that a check with this result has these words in its description, and in its detail or remedy.
func (d diagnosis) expect(t *testing.T, result, description, words string) {
	t.Helper()
	if err := d.find(result, description, words); err != nil {
		t.Error(err)
	}
}

func (d diagnosis) find(result, description, words string) error {
	if !slices.ContainsFunc(d, func(c check) bool {
		return c.Result == result && strings.Contains(c.Description, description) && strings.Contains(c.Detail+" "+c.Remedy, words)
	}) {
		return fmt.Errorf("no %s %q with %q in %+v", result, description, words, d)
	}
	return nil
}

func (d diagnosis) expectOnlySuccess(t *testing.T) {
	t.Helper()
	for _, c := range d {
		if c.Result != "success" {
			t.Errorf("%+v", c)
		}
	}
}

func frontProxyFlags(pair, clientCA string) []string {
	return []string{"--proxy-client-cert-file", pki(pair + ".crt"), "--proxy-client-key-file", pki(pair + ".key"), "--client-ca-file", pki(clientCA)}
}

func TestDoctorsRulesAreThoseOfRBACAndMakeWeirWork(t *testing.T) {
	t.Parallel()
	const user, mirror = "advised", "po,deploy,pumps." + group
	config := kubeconfig(t, user)
	flags := append(frontProxyFlags("proxy", "ca.crt"), "--mirror", mirror)
	before := doctor(t, config, flags...)
	before.expect(t, "error", "list and watch pods", "weir:mirrored")
	before.expect(t, "error", "create subjectaccessreviews", "weir:proxy")
	before.expect(t, "warning", "local authorization is on", "may not get /flagz")

	var advised []rbacv1.PolicyRule
	for _, c := range before {
		if c.Rule != nil {
			advised = append(advised, *c.Rule)
		}
	}
	set := func(rules []rbacv1.PolicyRule) map[roles.Permission]bool {
		found := map[roles.Permission]bool{}
		for _, permission := range roles.Split(rules) {
			found[permission] = true
		}
		return found
	}
	want := set(printedRules(t, "--mirror", mirror, "--local-authorization"))
	// Every user may use discovery.
	maps.DeleteFunc(want, func(p roles.Permission, _ bool) bool { return strings.HasPrefix(p.Path, "/api") })
	if got := set(advised); !maps.Equal(got, want) {
		t.Errorf("the doctor advises\n%v, but weir rbac prints\n%v", got, want)
	}

	grant(t, user, "advised", advised...)
	after := doctor(t, config, flags...)
	after.expectOnlySuccess(t)
	after.expect(t, "success", "local authorization is on", "Node,RBAC")
	after.expect(t, "success", "accepts weir as a front proxy", "")
	after.expect(t, "success", "runs a supported release", "v1.")
	after.expect(t, "success", "pumps."+group+" can be mirrored", "v1alpha1")
	if got := startWeir(t, false, user, mirror).answeredBy(t, pumps); got != "mirror" {
		t.Errorf("with the advised rules, pumps are answered by %q", got)
	}
}

func TestDoctorChecksOnlyWhatTheRoleNeeds(t *testing.T) {
	t.Parallel()
	const user = "printed"
	printed, err := roles.FromCommand(weir(t.Context(), "rbac", "--built-in"))
	if err != nil {
		t.Fatal(err)
	}
	grant(t, user, "shard", append(printed["weir:shard"].Rules, printed["weir:mirrored"].Rules...)...)
	config := kubeconfig(t, user)
	shard := doctor(t, config, "--role", "shard", "--peer-plaintext")
	shard.expectOnlySuccess(t)
	shard.expect(t, "success", "in networking.k8s.io", "")
	doctor(t, config, "--role", "shard", "--mirror", "cm", "--tick", "default").expect(t, "warning", "patch weir-tick", "--tick")
	doctor(t, config, "--role", "shard", "--mirror", "cm", "--discover-apiservers").expect(t, "success", "list endpointslices", "")
	blind := doctor(t, kubeconfig(t, cluster.BobToken), "--role", "shard", "--mirror", "cm", "--discover-apiservers")
	blind.expect(t, "warning", "list endpointslices", "uses the kubeconfig's server")
	blind.expect(t, "success", "accepts weir's credentials", "")
	proxy := doctor(t, config, "--role", "proxy", "--mirror", "secrets", "--upstream-authorizers", "RBAC")
	proxy.expect(t, "success", "local authorization is on", "--upstream-authorizers")
	proxy.expect(t, "success", "reads of secrets are audited", "")
	doctor(t, config, "--role", "proxy", "--mirror", "secrets", "--no-default-audit").expect(t, "warning", "reads of secrets are audited", "--no-default-audit")
	if slices.ContainsFunc(proxy, func(c check) bool { return c.Rule != nil }) {
		t.Errorf("a proxy that is told the authorizers needs neither secrets nor /flagz: %+v", proxy)
	}
}

func TestDoctorNamesEachMistake(t *testing.T) {
	t.Parallel()
	config := kubeconfig(t, cluster.AdminToken)
	doctor(t, config).expect(t, "success", "chart is not installed", "own identity")
	doctor(t, kubeconfig(t, "expired")).expect(t, "error", "accepts weir's credentials", "401")
	doctor(t, kubeconfig(t, cluster.BobToken), "--mirror", "po", "--upstream-authorizers", "RBAC").
		expect(t, "warning", "local authorization is on", "may not list and watch roles")

	expired, err := plane.WriteCertificateKubeconfig(label(t), plane.A.Direct(), cluster.ClientCertificate{Name: "old", Expired: true})
	if err != nil {
		t.Fatal(err)
	}
	doctor(t, expired).expect(t, "error", "weir's client certificate", "expired at")

	// The serving certificate is not one of a front proxy.
	wrong := doctor(t, config, append(frontProxyFlags("server", "other-ca.crt"), "--mirror", "podz,events", "--preload", "cs:protobuf",
		"--tls-cert-file", pki("server.crt"), "--tls-private-key-file", pki("server.key"), "--server-name", "localhost,weir.weir.svc")...)
	wrong.expect(t, "error", "podz can be mirrored", `did you mean "pods"?`)
	wrong.expect(t, "error", "componentstatuses can be mirrored", "cannot be listed and watched")
	wrong.expect(t, "success", "events can be mirrored", "")
	wrong.expect(t, "error", "--tls-cert-file has the names", "not valid for weir.weir.svc;")
	wrong.expect(t, "error", "accepts weir as a front proxy", "--requestheader-allowed-names")
	wrong.expect(t, "error", "trusts every CA in --client-ca-file", "lacks 1 of 1")

	headers := doctor(t, config, append(frontProxyFlags("proxy", "ca.crt"), "--mirror", "po", "--requestheader-group-headers", "X-Other")...)
	headers.expect(t, "error", "accepts weir as a front proxy", "--requestheader-group-headers")
	headers.expect(t, "success", "trusts every CA in --client-ca-file", "")
}
