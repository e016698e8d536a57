// Callers with client certificates.

package rights

import (
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// certificateCallers returns callers with client certificates for users that other callers' grants cover: alone, with
// another user's token or an invalid one, and untrusted or expired. weir itself rejects an invalid
// certificate that comes without a token.
func certificateCallers() []caller {
	of := func(name string, groups ...string) *cluster.ClientCertificate {
		return &cluster.ClientCertificate{Name: name, Groups: groups}
	}
	untrusted := &cluster.ClientCertificate{Name: "lister", Issuer: cluster.UntrustedCA}
	expired := &cluster.ClientCertificate{Name: "lister", Expired: true}
	return []caller{
		{name: "shown spaced", certificate: of("spaced", "devs"), isRBACOnly: true},
		{name: "shown borrower", certificate: of("borrower", "devs"), isRBACOnly: true},
		{name: "shown namer", certificate: of("namer"), isRBACOnly: true},
		{name: "shown lister", certificate: of("lister"), isRBACOnly: true},
		{name: "shown watcher", certificate: of("watcher"), isRBACOnly: true},
		{name: "shown selective", certificate: of("selective"), isRBACOnly: true},
		{name: "shown nobody", certificate: of("nobody-at-all"), isRBACOnly: true},
		{name: "shown node", certificate: of("system:node:gate-1", "system:nodes"), isRBACOnly: true},
		{name: "shown lister with a watcher's token", certificate: of("lister"), token: "watcher", isRBACOnly: true},
		{name: "shown lister with a wrong token", certificate: of("lister"), token: "wrong", isRBACOnly: true},
		{name: "untrusted with a lister's token", certificate: untrusted, token: "lister", isRBACOnly: true},
		{name: "expired with a lister's token", certificate: expired, token: "lister", isRBACOnly: true},
		{name: "untrusted with a wrong token", certificate: untrusted, token: "wrong"},
		{name: "untrusted", certificate: untrusted},
		{name: "expired", certificate: expired},
		{name: "expired with a wrong token", certificate: expired, token: "wrong"},
	}
}

// isRejectedByWeir reports whether weir must reject the caller itself. Upstream would not see the invalid
// certificate and would treat a forwarded request as anonymous.
func (c caller) isRejectedByWeir() bool {
	return c.certificate != nil && c.token == "" && !c.isRBACOnly
}

// clients returns the caller's clients for weir and for upstream.
func (c caller) clients(t *testing.T) (weir, upstream *client.Client) {
	t.Helper()
	if c.certificate == nil {
		return weirClient(t, c.token), upstreamClient(t, c.token)
	}
	certificate, err := plane.Certificate(*c.certificate)
	if err != nil {
		t.Fatal(err)
	}
	weir = client.NewWithCertificate(plane.Weir.Endpoint(0), certificate, c.token, "rights-through/"+t.Name()).WithRepeats()
	upstream = client.NewWithCertificate(plane.B.Direct(), certificate, c.token, "rights-direct/"+t.Name())
	t.Cleanup(weir.Close)
	t.Cleanup(upstream.Close)
	return weir, upstream
}
