// The agents' pods and tokens.

package cilium

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
)

// tokenLifetime outlasts a run, since no kubelet renews the token.
const tokenLifetime = 12 * time.Hour

// Token returns a new token that is bound to the agent's pod on a node. It creates the pod if it is missing. The Node need not exist.
func (i *Installation) Token(ctx context.Context, node int) (string, error) {
	account := i.pod.ServiceAccountName
	pod := newObject(systemPath+"/pods", "cilium-"+NodeName(node), map[string]string{"k8s-app": "cilium"}, object{"spec": object{
		"nodeName": NodeName(node), "serviceAccountName": account, "hostNetwork": true,
		"containers": []object{{"name": programName, "image": "none"}},
	}})
	if err := i.Create(ctx, pod); err != nil {
		return "", err
	}
	response, err := i.write(ctx, http.MethodPost, systemPath+"/serviceaccounts/"+account+"/token", object{"spec": object{
		"expirationSeconds": int(tokenLifetime.Seconds()), "boundObjectRef": object{"apiVersion": "v1", "kind": "Pod", "name": pod.Name},
	}})
	if err != nil {
		return "", err
	}
	var request authenticationv1.TokenRequest
	err = json.Unmarshal(response.Body, &request)
	return request.Status.Token, err
}
