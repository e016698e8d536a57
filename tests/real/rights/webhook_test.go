// A scripted authorization webhook.

package rights

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"

	authorizationv1 "k8s.io/api/authorization/v1"
)

// authzWebhook is the run's authorization webhook. Its address must be known before the apiservers start.
var authzWebhook = newWebhook()

// effect is the webhook's decision when a rule matches.
type effect string

const (
	allow effect = "allow"
	deny  effect = "deny"
	// muddle sets both allowed and denied, which upstream treats as an error.
	muddle effect = "muddle"
)

// webhookRule is one webhook rule. An empty field matches anything.
type webhookRule struct {
	Effect                             effect
	Verb, Group, Resource, Subresource string
	Namespace, Name                    string
	// Field and Label are a requirement that the request's selector must contain, such as "app=pump" or
	// "app!=pump". "any" matches a request with such a selector, and "none" one without.
	Field, Label string
}

// webhook applies the first matching rule for the user or one of its groups. Otherwise it has no opinion.
type webhook struct {
	server *httptest.Server

	mu           sync.Mutex
	webhookRules map[string][]webhookRule
	// reviews holds the reviews recorded for each user passed to listen.
	reviews map[string][]authorizationv1.ResourceAttributes
}

func newWebhook() *webhook {
	w := &webhook{webhookRules: map[string][]webhookRule{}, reviews: map[string][]authorizationv1.ResourceAttributes{}}
	w.server = httptest.NewServer(http.HandlerFunc(w.serve))
	return w
}

func (w *webhook) kubeconfig() string {
	return fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: webhook, cluster: {server: %q}}]
users: [{name: apiserver}]
contexts: [{name: webhook, context: {cluster: webhook, user: apiserver}}]
current-context: webhook
`, w.server.URL)
}

// setRules sets the rules for a user or group.
func (w *webhook) setRules(subject string, webhookRules ...webhookRule) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.webhookRules[subject] = webhookRules
}

// startRecording starts recording a user's reviews, discarding earlier ones.
func (w *webhook) startRecording(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reviews[name] = []authorizationv1.ResourceAttributes{}
}

// recorded returns a user's reviews since listen, except those for selfsubjectaccessreviews.
func (w *webhook) recorded(name string) []authorizationv1.ResourceAttributes {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.reviews[name])
}

func (w *webhook) serve(response http.ResponseWriter, request *http.Request) {
	var review authorizationv1.SubjectAccessReview
	if err := json.NewDecoder(request.Body).Decode(&review); err != nil {
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	review.Status = w.decide(review.Spec)
	response.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(response).Encode(review) // fails only if the apiserver has disconnected
}

func (w *webhook) decide(spec authorizationv1.SubjectAccessReviewSpec) authorizationv1.SubjectAccessReviewStatus {
	var status authorizationv1.SubjectAccessReviewStatus
	attributes := spec.ResourceAttributes
	if attributes == nil {
		return status
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if received, isRecording := w.reviews[spec.User]; isRecording && attributes.Resource != "selfsubjectaccessreviews" {
		w.reviews[spec.User] = append(received, *attributes)
	}
	for _, subject := range append([]string{spec.User}, spec.Groups...) {
		for _, r := range w.webhookRules[subject] {
			if r.matches(attributes) {
				status.Allowed, status.Denied = r.Effect != deny, r.Effect != allow
				status.Reason = fmt.Sprintf("the suite says %s to %q", r.Effect, subject)
				return status
			}
		}
	}
	return status
}

func (r webhookRule) matches(a *authorizationv1.ResourceAttributes) bool {
	var fields, labels []string
	if a.FieldSelector != nil {
		for _, term := range a.FieldSelector.Requirements {
			fields = append(fields, formatRequirement(term.Key, string(term.Operator), term.Values))
		}
	}
	if a.LabelSelector != nil {
		for _, term := range a.LabelSelector.Requirements {
			labels = append(labels, formatRequirement(term.Key, string(term.Operator), term.Values))
		}
	}
	is := func(wanted, got string) bool { return wanted == "" || wanted == got }
	return is(r.Verb, a.Verb) && is(r.Group, a.Group) && is(r.Resource, a.Resource) && is(r.Subresource, a.Subresource) &&
		is(r.Namespace, a.Namespace) && is(r.Name, a.Name) && selects(r.Field, fields) && selects(r.Label, labels)
}

// selects reports whether a selector's requirements match a rule's Field or Label.
func selects(wanted string, terms []string) bool {
	switch wanted {
	case "":
		return true
	case "any":
		return len(terms) > 0
	case "none":
		return len(terms) == 0
	default:
		return slices.Contains(terms, wanted)
	}
}

// formatRequirement formats a requirement, using selector syntax for In and NotIn.
func formatRequirement(key, operator string, values []string) string {
	joined := strings.Join(values, ",")
	switch operator {
	case "In":
		return key + "=" + joined
	case "NotIn":
		return key + "!=" + joined
	default:
		return key + " " + operator + " " + joined
	}
}
