// Continue token helpers.

package suite

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// continueToken is a decoded continue token. Upstream's start key has a leading slash if the watch cache served the
// page, and none if etcd did. The two are equivalent, and one paginated list may mix them.
type continueToken struct {
	Version string `json:"v"`
	RV      int64  `json:"rv"`
	Start   string `json:"start"`
}

func decodeToken(t testing.TB, text string) continueToken {
	t.Helper()
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		t.Fatalf("continue token %q: %v", text, err)
	}
	var read continueToken
	if err := json.Unmarshal(raw, &read); err != nil {
		t.Fatalf("continue token %s: %v", raw, err)
	}
	read.Start = strings.TrimPrefix(read.Start, "/")
	return read
}

var tokenField = regexp.MustCompile(`"continue":"[^"]+"`)

// withoutToken blanks a list's token, so that the rest can be compared as bytes.
func withoutToken(body []byte) []byte {
	return tokenField.ReplaceAll(body, []byte(`"continue":"…"`))
}

// encodeToken forges a continue token. start must already be JSON-escaped.
func encodeToken(rv int64, start string) string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"v":"meta.k8s.io/v1","rv":%d,"start":"%s"}`, rv, start))
}
