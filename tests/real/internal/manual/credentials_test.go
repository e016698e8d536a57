// Tests of finding credentials.

package manual

import (
	"strings"
	"testing"
)

func TestCredentialsAreFoundInTheCheckoutOnly(t *testing.T) {
	const key = "echo '-----BEGIN EC PRIVATE KEY-----' > "
	for script, wanted := range map[string]string{
		"mkdir certs; " + key + "certs/ca.key":  "certs/ca.key holds",
		"echo 'kind: Config' > a.kubeconfig":    "a.kubeconfig holds",
		`echo '  "kind": "Config",' > config`:   "config holds",
		"mkdir .weir; " + key + ".weir/tls.key": "",
		"echo 'kind: ConfigMap' > map.yaml":     "",
	} {
		shell := Shell{Dir: t.TempDir()}
		if out, err := shell.Run(script); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		if err := shell.CheckNoCredentials(); (err == nil) != (wanted == "") || err != nil && !strings.Contains(err.Error(), wanted) {
			t.Errorf("%s: want %q: %v", script, wanted, err)
		}
	}
}
