// Credentials that a reader's commands have left in the checkout.

package manual

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
)

// credential matches a private key or a kubeconfig.
var credential = regexp.MustCompile(`PRIVATE KEY-----|"?kind"?: ?"?Config\b`)

// outsideTheCheckout are the directories of a Shell that stand for the reader's home and for /etc.
var outsideTheCheckout = []string{".cache", ".config", ".kube", ".weir", "etc"}

// CheckNoCredentials fails if a key or a kubeconfig lies in the checkout, where git or an image build could take it.
func (s *Shell) CheckNoCredentials() error {
	checkout := os.DirFS(s.Dir)
	var found []error
	err := fs.WalkDir(checkout, ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && slices.Contains(outsideTheCheckout, path) {
			return fs.SkipDir
		}
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := fs.ReadFile(checkout, path)
		if credential.Match(content) {
			found = append(found, fmt.Errorf("%s holds a credential; write it to ~/.kube or ~/.weir", path))
		}
		return err
	})
	return errors.Join(append(found, err)...)
}
