// Signing service account tokens that the apiserver would not issue.

package cluster

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
)

// ServiceAccountKey returns the key with which the apiservers sign service account tokens.
func (c *Cluster) ServiceAccountKey() *rsa.PrivateKey { return c.pki.accounts }

// SignToken returns a JWT with the claims.
func SignToken(key *rsa.PrivateKey, claims any) (string, error) {
	body, err := json.Marshal(claims)
	if err != nil {
		return "", err
	}
	encode := base64.RawURLEncoding.EncodeToString
	signed := encode([]byte(`{"alg":"RS256"}`)) + "." + encode(body)
	sum := sha256.Sum256([]byte(signed))
	signature, err := rsa.SignPKCS1v15(rand.Reader, key, crypto.SHA256, sum[:])
	return signed + "." + encode(signature), err
}
