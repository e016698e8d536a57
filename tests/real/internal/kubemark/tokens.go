// The tokens of kube-proxies and of weir.

package kubemark

import (
	"context"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func (c *Cluster) issueProxyTokens(ctx context.Context) error {
	pods, err := c.Admin.CoreV1().Pods(metav1.NamespaceSystem).List(ctx, metav1.ListOptions{LabelSelector: "app=" + proxyName})
	if err != nil {
		return err
	}
	c.proxyTokens = map[string]string{}
	for _, pod := range pods.Items {
		owner := &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name}
		if c.proxyTokens[pod.Spec.NodeName], err = c.token(ctx, metav1.NamespaceSystem, proxyName, owner); err != nil {
			return err
		}
	}
	return nil
}

// ProxyToken returns a new token of kube-proxy's service account, which is bound to no pod.
func (c *Cluster) ProxyToken(ctx context.Context) (string, error) {
	return c.token(ctx, metav1.NamespaceSystem, proxyName, nil)
}

func (c *Cluster) token(ctx context.Context, namespace, account string, owner *authenticationv1.BoundObjectReference) (string, error) {
	const lifetime = 12 * time.Hour
	spec := authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(lifetime.Seconds())), BoundObjectRef: owner}
	response, err := c.Admin.CoreV1().ServiceAccounts(namespace).CreateToken(ctx, account, &authenticationv1.TokenRequest{Spec: spec}, metav1.CreateOptions{})
	if err != nil {
		return "", err
	}
	return response.Status.Token, nil
}
