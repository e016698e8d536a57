// The apiservers' authentication and authorization webhooks.

package localauth

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
)

// blockedGroup is the group whose reads the authorization webhook denies. It has no opinion on anything else.
const blockedGroup = "blocked"

var nextID atomic.Int64

// webhookToken returns a new token that the authentication webhook maps to the user.
func webhookToken(user authenticationv1.UserInfo) string {
	encoded, _ := json.Marshal(user) // UserInfo has only strings
	return fmt.Sprintf("%d~%s", nextID.Add(1), base64.RawURLEncoding.EncodeToString(encoded))
}

// startWebhooks serves TokenReviews and SubjectAccessReviews at one address.
func startWebhooks() *httptest.Server {
	return httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		var review struct {
			APIVersion string `json:"apiVersion"`
			Kind       string `json:"kind"`
			Spec       struct {
				authenticationv1.TokenReviewSpec
				authorizationv1.SubjectAccessReviewSpec
			} `json:"spec"`
			Status any `json:"status"`
		}
		if err := json.NewDecoder(request.Body).Decode(&review); err != nil {
			http.Error(response, err.Error(), http.StatusBadRequest)
			return
		}
		if review.Kind == "TokenReview" {
			review.Status = authenticate(review.Spec.Token)
		} else {
			review.Status = authorize(review.Spec.SubjectAccessReviewSpec)
		}
		response.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(response).Encode(review) // fails only if the apiserver has disconnected
	}))
}

func authenticate(token string) authenticationv1.TokenReviewStatus {
	var status authenticationv1.TokenReviewStatus
	_, encoded, _ := strings.Cut(token, "~")
	user, err := base64.RawURLEncoding.DecodeString(encoded)
	status.Authenticated = err == nil && json.Unmarshal(user, &status.User) == nil
	return status
}

func authorize(spec authorizationv1.SubjectAccessReviewSpec) authorizationv1.SubjectAccessReviewStatus {
	isRead := spec.ResourceAttributes != nil && slices.Contains(reads, spec.ResourceAttributes.Verb)
	return authorizationv1.SubjectAccessReviewStatus{Denied: isRead && slices.Contains(spec.Groups, blockedGroup)}
}

func kubeconfigOf(server *httptest.Server) []byte {
	return fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters: [{name: webhook, cluster: {server: %q}}]
users: [{name: apiserver}]
contexts: [{name: webhook, context: {cluster: webhook, user: apiserver}}]
current-context: webhook
`, server.URL)
}
