// The fixed set of callers.

package rights

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/cluster"
)

// caller is a client's credentials and permissions.
type caller struct {
	name string
	// token is sent as a bearer token unless header overrides Authorization.
	token  string
	header http.Header
	// certificate is an optional client certificate, presented in addition to the token.
	certificate *cluster.ClientCertificate
	// isRBACOnly is set if weir can authorize the caller with an access review, so mirrors must serve its
	// allowed reads.
	isRBACOnly bool

	grants       []grant
	webhookRules []webhookRule
}

// The marker user, whose permissions are used only to detect that RBAC changes have reached the authorizers.
const (
	markerToken = "rights-marker"
	markerName  = "marker"
)

// users are callers with a static token: the token's name, the user's name and groups.
var users = []struct{ token, name, groups string }{
	{markerToken, markerName, ""},
	{"spaced", "spaced", "devs"},
	{"borrower", "borrower", "devs"},
	{"namer", "namer", "devs"},
	{"lister", "lister", ""},
	{"watcher", "watcher", ""},
	{"getter", "getter", ""},
	{"logger", "logger", ""},
	{"wide", "wide", ""},
	{"starred", "starred", "stars"},
	{"selective", "selective", ""},
	{"unselective", "unselective", ""},
	{"refused", "refused", ""},
	{"muddled", "muddled", ""},
	{"node", "system:node:gate-1", "system:nodes"},
	{"ungrouped-node", "system:node:gate-2", ""},
	{"unnamed-node", "gate-1", "system:nodes"},
	{"absent-node", "system:node:absent", "system:nodes"},
	{"old-actor", "old-actor", ""},
	{"list-actor", "list-actor", ""},
	{"half-actor", "half-actor", ""},
	{"node-actor", "node-actor", ""},
	{"account-actor", "account-actor", ""},
	{"heard", "heard", ""},
	{"odd", `q"ö 水 %2f/:`, "a b"},
}

// tokens returns the lines for the apiserver's token file.
func tokens() []string {
	lines := []string{}
	for number, u := range users {
		lines = append(lines, tokenLine(u.token, u.name, fmt.Sprint("rights-", number), u.groups))
	}
	return append(lines, randomTokens()...)
}

func tokenLine(token, name, uid, groups string) string {
	quoted := func(text string) string { return `"` + strings.ReplaceAll(text, `"`, `""`) + `"` }
	return strings.Join([]string{token, quoted(name), uid, quoted(groups)}, ",")
}

// Verbs and API groups for RBAC rules.
var (
	reads     = []string{"get", "list", "watch"}
	core      = []string{""}
	allGroups = []string{"*"}
	metering  = []string{"metering.weir.test"}
)

// readAllGrant grants a user read access to all resources.
func readAllGrant(name string) grant {
	return grant{Subject: user(name), Rules: []rbacv1.PolicyRule{policyRule(reads, allGroups, []string{"*"})}}
}

// callers returns every type of caller. Their grants and webhook rules are not installed yet.
func callers(t testing.TB) []caller {
	all := rbacCallers()
	all = append(all, nodeCallers()...)
	all = append(all, webhookCallers()...)
	all = append(all, badCredentialCallers(t)...)
	all = append(all, certificateCallers()...)
	all = append(all, impersonatingCallers(t)...)
	return append(all, unusualHeaderCallers()...)
}

// rbacCallers returns the callers that RBAC alone authorizes.
func rbacCallers() []caller {
	inLock := []rbacv1.PolicyRule{
		policyRule(reads, core, []string{"configmaps", "pods", "secrets", "services"}),
		policyRule(reads, metering, []string{"gauges"}),
	}
	named := []rbacv1.PolicyRule{
		policyRule(reads, core, []string{"configmaps", "pods", "nodes"}, "levels", "pump", "gate-1"),
		policyRule(reads, metering, []string{"gauges"}, "north"),
	}
	only := func(name string, verbs ...string) caller {
		rules := []rbacv1.PolicyRule{policyRule(verbs, []string{"", "metering.weir.test"}, []string{"configmaps", "pods", "nodes", "gauges", "depots", "services"})}
		return caller{name: name, token: name, isRBACOnly: true, grants: []grant{{Subject: user(name), Rules: rules}}}
	}
	return []caller{
		{name: "admin", token: cluster.AdminToken, isRBACOnly: true},
		{name: "reader", token: cluster.ReaderToken, isRBACOnly: true},
		{name: "nobody", token: cluster.BobToken, isRBACOnly: true},
		{name: "spaced", token: "spaced", isRBACOnly: true, grants: []grant{{Subject: user("spaced"), Rules: inLock, Namespace: "lock"}}},
		{name: "borrower", token: "borrower", isRBACOnly: true, grants: []grant{{Subject: user("borrower"), Rules: inLock, Namespace: "lock-a", IsBorrowed: true}}},
		{name: "namer", token: "namer", isRBACOnly: true, grants: []grant{{Subject: user("namer"), Rules: named}}},
		only("lister", "list"), only("watcher", "watch"), only("getter", "get"),
		{name: "logger", token: "logger", isRBACOnly: true, grants: []grant{
			{Subject: user("logger"), Rules: []rbacv1.PolicyRule{policyRule([]string{"*"}, core, []string{"pods/log", "pods/status", "*/scale"})}},
		}},
		{name: "wide", token: "wide", isRBACOnly: true, grants: []grant{
			{Subject: user("wide"), Rules: []rbacv1.PolicyRule{policyRule(reads, allGroups, []string{"nodes", "depots"})}},
		}},
		{name: "starred", token: "starred", isRBACOnly: true, grants: []grant{
			{Subject: group("stars"), Rules: []rbacv1.PolicyRule{policyRule([]string{"*"}, allGroups, []string{"*"})}},
		}},
		{name: "odd", token: "odd", isRBACOnly: true, grants: []grant{{Subject: user(`q"ö 水 %2f/:`), Rules: inLock, Namespace: "lock"}}},
	}
}

// nodeCallers returns valid and invalid kubelet identities. The Node authorizer allows a kubelet what its pods
// need.
func nodeCallers() []caller {
	names := []string{"node", "ungrouped-node", "unnamed-node", "absent-node"}
	var all []caller
	for _, name := range names {
		all = append(all, caller{name: name, token: name, isRBACOnly: true})
	}
	return all
}

// webhookCallers returns the callers that the webhook authorizes.
func webhookCallers() []caller {
	return []caller{
		{name: "selective", token: "selective", isRBACOnly: true, webhookRules: []webhookRule{
			{Effect: allow, Resource: "pods", Field: "spec.nodeName=gate-1"},
			{Effect: allow, Resource: "configmaps", Label: "app=pump"},
			{Effect: allow, Resource: "gauges", Namespace: "lock", Label: "none"},
			{Effect: allow, Resource: "nodes", Field: "metadata.name=gate-1"},
		}},
		{name: "unselective", token: "unselective", isRBACOnly: true, grants: []grant{readAllGrant("unselective")}, webhookRules: []webhookRule{
			{Effect: deny, Field: "any"}, {Effect: deny, Label: "any"},
		}},
		{name: "refused", token: "refused", isRBACOnly: true, grants: []grant{readAllGrant("refused")}, webhookRules: []webhookRule{
			{Effect: deny, Resource: "secrets"}, {Effect: deny, Verb: "watch"}, {Effect: deny, Namespace: "lock-a"},
			{Effect: deny, Name: "pump"}, {Effect: deny, Subresource: "status"},
		}},
		{name: "muddled", token: "muddled", isRBACOnly: true, grants: []grant{readAllGrant("muddled")}, webhookRules: []webhookRule{
			{Effect: muddle, Resource: "configmaps"}, {Effect: muddle, Namespace: "lock-a"},
		}},
	}
}

// badCredentialCallers returns callers with missing or invalid credentials, and one valid service account.
func badCredentialCallers(t testing.TB) []caller {
	rules := []rbacv1.PolicyRule{policyRule(reads, core, []string{"configmaps"})}
	basic := http.Header{"Authorization": {"Basic YWRtaW46YWRtaW4="}}
	return []caller{
		{name: "anonymous", grants: []grant{{Subject: user("system:anonymous"), Rules: rules, Namespace: "lock-a"}}},
		{name: "unknown", token: "no such token", isRBACOnly: true},
		{name: "basic", header: basic},
		{name: "empty bearer", header: http.Header{"Authorization": {"Bearer "}}},
		{name: "expired", token: accountToken(t, expired), isRBACOnly: true},
		{name: "too early", token: accountToken(t, notYetValid), isRBACOnly: true},
		{name: "forged", token: accountToken(t, forged), isRBACOnly: true},
		{name: "foreign", token: accountToken(t, foreign), isRBACOnly: true},
		{name: "account", token: accountToken(t, valid), isRBACOnly: true, grants: []grant{
			{Subject: group("system:serviceaccounts:lock"), Rules: []rbacv1.PolicyRule{policyRule(reads, core, []string{"configmaps", "pods"})}, Namespace: "lock"},
		}},
	}
}

// impersonatingCallers returns callers that impersonate other users, with various permissions to do so.
func impersonatingCallers(t testing.TB) []caller {
	as := func(name, token, wanted string, groups ...string) caller {
		header := http.Header{"Impersonate-User": {wanted}}
		if len(groups) > 0 {
			header["Impersonate-Group"] = groups
		}
		return caller{name: name, token: token, header: header}
	}
	allowed := func(name string, rules ...rbacv1.PolicyRule) []grant {
		return []grant{{Subject: user(name), Rules: rules}}
	}
	authentication := []string{"authentication.k8s.io"}
	old := as("old actor as reader", "old-actor", "reader", "readers")
	old.grants = allowed("old-actor", policyRule([]string{"impersonate"}, core, []string{"users", "groups"}))
	list := as("list actor as reader", "list-actor", "reader", "readers")
	list.grants = allowed("list-actor", policyRule([]string{"impersonate:user-info"}, authentication, []string{"users", "groups"}),
		policyRule([]string{"impersonate-on:user-info:list"}, allGroups, []string{"*"}))
	half := as("half an actor as reader", "half-actor", "reader", "readers")
	half.grants = allowed("half-actor", policyRule([]string{"impersonate:user-info"}, authentication, []string{"users", "groups"}))
	node := as("node actor as node", "node-actor", "system:node:gate-1")
	node.grants = allowed("node-actor", policyRule([]string{"impersonate:arbitrary-node"}, authentication, []string{"nodes"}),
		policyRule([]string{"impersonate-on:arbitrary-node:list", "impersonate-on:arbitrary-node:get"}, allGroups, []string{"*"}))
	account := as("account actor as account", "account-actor", "system:serviceaccount:lock:keeper")
	account.grants = allowed("account-actor", policyRule([]string{"impersonate:serviceaccount"}, authentication, []string{"serviceaccounts"}),
		policyRule([]string{"impersonate-on:serviceaccount:list", "impersonate-on:serviceaccount:watch"}, allGroups, []string{"*"}))
	agent := as("a node's agent as the node", accountToken(t, nodeBound), "system:node:gate-1")
	agent.grants = allowed("system:serviceaccount:lock:"+signedTokenAccount, policyRule([]string{"impersonate:associated-node"}, authentication, []string{"nodes"}),
		policyRule([]string{"impersonate-on:associated-node:list"}, allGroups, []string{"*"}))
	return []caller{
		agent, as("a node's agent as another node", agent.token, "system:node:gate-2"),
		as("admin as nobody", cluster.AdminToken, "bob"), as("admin as reader", cluster.AdminToken, "anybody", "readers"),
		as("nobody as admin", cluster.BobToken, "admin", "system:masters"), as("reader as himself", cluster.ReaderToken, "reader"),
		as("admin as anonymous", cluster.AdminToken, "system:anonymous"), as("anonymous as reader", "", "reader", "readers"),
		old, list, half, node, account,
		{name: "group without user", token: cluster.AdminToken, header: http.Header{"Impersonate-Group": {"readers"}}},
		{name: "as nobody at all", token: cluster.ReaderToken, header: http.Header{"Impersonate-User": {""}}},
		{name: "more about him", token: cluster.AdminToken, header: http.Header{
			"Impersonate-User": {"reader"}, "Impersonate-Uid": {"4"}, "Impersonate-Extra-Scopes": {"a", "b"}, "Impersonate-Group": {"readers", "devs"},
		}},
		{name: "unknown claim", token: cluster.ReaderToken, header: http.Header{"Impersonate-Foo": {"x"}}},
	}
}

// unusualHeaderCallers returns valid users with unusual authentication headers.
func unusualHeaderCallers() []caller {
	reader := func(name string, rbacOnly bool, values ...string) caller {
		return caller{name: name, header: http.Header{"Authorization": values}, isRBACOnly: rbacOnly}
	}
	return []caller{
		reader("small letters", true, "bearer "+cluster.ReaderToken),
		reader("two spaces", false, "Bearer  "+cluster.ReaderToken),
		reader("a space behind", true, "Bearer "+cluster.ReaderToken+" "),
		reader("two credentials, the good one first", true, "Bearer "+cluster.ReaderToken, "Bearer "+cluster.BobToken),
		reader("two credentials, the good one last", true, "Bearer "+cluster.BobToken, "Bearer "+cluster.ReaderToken),
		reader("a comma", false, "Bearer "+cluster.ReaderToken+", Bearer "+cluster.AdminToken),
		{name: "front proxy", token: cluster.ReaderToken, isRBACOnly: true, header: http.Header{
			"X-Remote-User": {"admin"}, "X-Remote-Group": {"system:masters"}, "X-Remote-Extra-Scopes": {"all"},
		}},
		{name: "front proxy for nobody", token: cluster.BobToken, isRBACOnly: true, header: http.Header{
			"X-Remote-User": {"admin"}, "X-Remote-Group": {"system:masters"}, "Impersonate_User": {"admin"},
		}},
	}
}
