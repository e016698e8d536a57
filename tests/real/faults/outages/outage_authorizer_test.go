package outages

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// An authorization webhook that is down decides nothing, so weir keeps the open watches that it had allowed, as the apiserver
// does. A denial still ends them.
func TestOutageAuthorizationWebhookIsDown(t *testing.T) {
	const outage = 20 * time.Second
	requireLong(t)
	webhook := &authorizer{failed: map[string]int{}}
	// At the default interval, no review would fall into the outage.
	arguments := []string{"--recheck-interval", "5s"}
	r := newFixture(t, cluster.Options{SingleAPIServer: true, Authorization: webhook.start(t), Arguments: arguments})
	r.start(configMaps)
	open := collect(r, "a mirror answers a user whom the webhook allows", func(w *weir) (watches, error) {
		user := client.New(w.proxy().Endpoint(), w.user(), w.agent())
		stream, err := watchFrom(t.Context(), user, configMaps.path()+watching, mirror)
		return watches{configMaps: stream}, err
	})

	webhook.set(down)
	wait.Sleep(t.Context(), outage)

	r.await("weir re-checks the watch during the outage", waitTimeout, webhook.failedFor)
	r.expectEvents(open, "during", configMaps)

	webhook.set(denying)

	r.expectWatchesEnd(open, configMaps)
}

type authorizerState int

const (
	allowing authorizerState = iota
	down
	denying
)

// authorizer is a webhook that decides about ConfigMaps and has no opinion on other resources.
type authorizer struct {
	mu     sync.Mutex
	state  authorizerState
	failed map[string]int // reviews about ConfigMaps while down, by user
}

// start serves the webhook until the test ends and returns the apiserver's AuthorizationConfiguration.
func (a *authorizer) start(t *testing.T) string {
	server := httptest.NewServer(a)
	t.Cleanup(server.Close)
	kubeconfig := filepath.Join(t.TempDir(), "webhook.kubeconfig")
	content := fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters: [{name: webhook, cluster: {server: %q}}]
users: [{name: apiserver}]
contexts: [{name: webhook, context: {cluster: webhook, user: apiserver}}]
current-context: webhook
`, server.URL)
	if err := os.WriteFile(kubeconfig, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
- {type: RBAC, name: rbac}
- type: Webhook
  name: outages
  webhook:
    authorizedTTL: 1s
    unauthorizedTTL: 1s
    timeout: 3s
    failurePolicy: NoOpinion
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: %q}
`, kubeconfig)
}

func (a *authorizer) set(state authorizerState) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state = state
}

// failedFor checks that a review of the weir's user has met the outage.
func (a *authorizer) failedFor(w *weir) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failed[w.user()] == 0 {
		return fmt.Errorf("no review of %s", w.user())
	}
	return nil
}

func (a *authorizer) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	var review authorizationv1.SubjectAccessReview
	if err := json.NewDecoder(request.Body).Decode(&review); err != nil {
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	attributes := review.Spec.ResourceAttributes
	decides := attributes != nil && attributes.Resource == configMaps.plural
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.state == down {
		if decides {
			a.failed[review.Spec.User]++
		}
		http.Error(response, "down", http.StatusServiceUnavailable)
		return
	}
	review.Status.Allowed = decides && a.state == allowing
	review.Status.Denied = decides && a.state == denying
	response.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(response).Encode(review) // fails only if the apiserver has gone
}
