// Tests of weir top against the traffic that it describes.

package suite

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// topOperation is the part of an operation in `weir top -o json` that the test compares.
type topOperation struct {
	Verb, Resource, Namespace, LabelSelector string
	Passed                                   int
}

// TestTopNamesACertificateUser is serial, so that few other clients compete for a place in the report.
func TestTopNamesACertificateUser(t *testing.T) {
	if plane.Weir.Plain {
		t.Skip("an apiserver lacks weir's admin port")
	}
	awaitRecovery(t)
	ns := createNamespace(t)
	const user = "top-user"
	certificate, err := plane.Certificate(cluster.ClientCertificate{Name: user, Groups: []string{"system:masters"}})
	if err != nil {
		t.Fatal(err)
	}
	reader := client.NewWithCertificate(endpoint(t), certificate, "", uniqueUserAgent(t, "top"))
	defer reader.Close()
	for range 100 {
		getMirrored(t, reader, configMaps.collectionPath(ns)+"?resourceVersion=0&labelSelector=app%3Dweb")
	}

	want := []topOperation{{Verb: "list", Resource: "configmaps", Namespace: ns, LabelSelector: "app=web"}}
	wait.Eventually(t, "the user in weir top", waitTimeout, func() error {
		var got []topOperation
		for _, admin := range plane.Weir.Admins() {
			out, err := plane.WeirCommand(t.Context(), "top", "--admin", string(admin), "--limit", "100", "-o", "json").Output()
			if err != nil {
				return fmt.Errorf("weir top for %s: %w", admin, err)
			}
			var report struct {
				Clients []struct {
					User       string
					Operations []topOperation
				}
			}
			if err := json.Unmarshal(out, &report); err != nil {
				return err
			}
			for _, listed := range report.Clients {
				if listed.User == user {
					got = append(got, listed.Operations...)
				}
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("operations %+v, want %+v", got, want)
		}
		return nil
	})
}
