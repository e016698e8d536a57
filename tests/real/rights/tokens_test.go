// Service account tokens.

package rights

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// validity selects a valid or invalid variant of a service account token.
type validity int

const (
	valid validity = iota
	expired
	notYetValid
	// forged is signed with a key that upstream does not trust.
	forged
	// foreign has the wrong audience.
	foreign
	// nodeBound is valid and has a node claim.
	nodeBound
)

// signedTokenAccount is the service account for the tokens that the suite signs itself, because upstream issues no
// expired ones.
const signedTokenAccount = "keeper"

// accountToken signs a token for the keeper service account.
func accountToken(t testing.TB, variant validity) string {
	t.Helper()
	now := time.Now()
	audience, from, until := "https://localhost", now.Add(-2*time.Hour), now.Add(time.Hour)
	switch variant {
	case expired:
		until = now.Add(-time.Hour)
	case notYetValid:
		from = now.Add(30 * time.Minute)
	case foreign:
		audience = "https://elsewhere.test"
	}
	account := map[string]any{"namespace": "lock", "serviceaccount": map[string]string{"name": signedTokenAccount, "uid": accountUID(t, signedTokenAccount)}}
	if variant == nodeBound {
		node, err := client.ParseObject(upstreamClient(t, cluster.AdminToken).Get(t, "/api/v1/nodes/gate-1").Body)
		if err != nil {
			t.Fatal(err)
		}
		account["node"] = map[string]string{"name": node.Metadata.Name, "uid": node.Metadata.UID}
	}
	claims := map[string]any{
		"iss": "https://localhost", "aud": []string{audience}, "sub": "system:serviceaccount:lock:" + signedTokenAccount,
		"exp": until.Unix(), "iat": from.Unix(), "nbf": from.Unix(), "kubernetes.io": account,
	}
	key := plane.ServiceAccountKey()
	if variant == forged {
		var err error
		if key, err = rsa.GenerateKey(rand.Reader, 2048); err != nil {
			t.Fatal(err)
		}
	}
	token, err := cluster.SignToken(key, claims)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// accountUID makes a service account if there is none, and returns its uid.
func accountUID(t testing.TB, name string) string {
	t.Helper()
	admin := upstreamClient(t, cluster.AdminToken)
	path := "/api/v1/namespaces/lock/serviceaccounts"
	response := admin.Must(t, client.Request{Path: path + "/" + name})
	if response.Status == http.StatusNotFound {
		var err error
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ServiceAccount","metadata":{"name":%q}}`, name)
		if response, err = admin.Write(t.Context(), http.MethodPost, path, body); err != nil {
			t.Fatal(err)
		}
	}
	account, err := client.ParseObject(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return account.Metadata.UID
}

// requestToken creates a service account token with a TokenRequest, bound to secret if that is not nil.
func requestToken(t testing.TB, name string, secret *client.Object) string {
	t.Helper()
	bound := "null"
	if secret != nil {
		bound = fmt.Sprintf(`{"apiVersion":"v1","kind":"Secret","name":%q,"uid":%q}`, secret.Metadata.Name, secret.Metadata.UID)
	}
	path := fmt.Sprintf("/api/v1/namespaces/lock/serviceaccounts/%s/token", name)
	body := fmt.Appendf(nil, `{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest","spec":{"boundObjectRef":%s}}`, bound)
	response, err := upstreamClient(t, cluster.AdminToken).Write(t.Context(), http.MethodPost, path, body)
	if err != nil {
		t.Fatal(err)
	}
	var created struct{ Status struct{ Token string } }
	if err := json.Unmarshal(response.Body, &created); err != nil || created.Status.Token == "" {
		t.Fatalf("no token: %v\n%s", err, client.Excerpt(response.Body))
	}
	return created.Status.Token
}
