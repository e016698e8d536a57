// Creates a member, and finds mistakes in its set-up before it runs.

package sharding

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// Options name a group.
type Options struct {
	// Group is the name of the group's Lease. Leader election must use another.
	Group string
	// Namespace holds the Lease. The default is that of the current kubeconfig context, or else the pod's.
	Namespace string
	// TimeScale multiplies every time of the protocol, by 0.001 to 1000. It is for tests only: members with different
	// scales can own one slot together. Zero means 1.
	TimeScale float64
}

// leaseClient is the part of the typed client that a member uses.
type leaseClient interface {
	Get(context.Context, string, metav1.GetOptions) (*coordinationv1.Lease, error)
	Create(context.Context, *coordinationv1.Lease, metav1.CreateOptions) (*coordinationv1.Lease, error)
	Patch(context.Context, string, types.PatchType, []byte, metav1.PatchOptions, ...string) (*coordinationv1.Lease, error)
}

const checkTimeout = 30 * time.Second

// Join returns a new member of a group. It checks that the member may get, create and patch the Lease, and changes
// nothing: the member enters the table in [Member.Run], so a slow start holds no slots back.
func Join(ctx context.Context, config *rest.Config, options Options) (*Member, error) {
	if len(validation.IsDNS1123Subdomain(options.Group)) > 0 {
		return nil, fmt.Errorf("sharding: the group name %q is not the name of a Lease; use lower-case letters, digits, '-' and '.'", options.Group)
	}
	if scale := options.TimeScale; scale != 0 && !(scale >= 0.001 && scale <= 1000) {
		return nil, fmt.Errorf("sharding: the time scale %v is not between 0.001 and 1000; outside tests, leave it unset", scale)
	}
	if options.Namespace == "" {
		var err error
		loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(clientcmd.NewDefaultClientConfigLoadingRules(), &clientcmd.ConfigOverrides{})
		if options.Namespace, _, err = loader.Namespace(); err != nil {
			return nil, fmt.Errorf("sharding: cannot tell the namespace of the Lease (%w); set the option Namespace", err)
		}
	}
	client, err := coordinationclient.NewForConfig(ownConfig(config))
	if err != nil {
		return nil, fmt.Errorf("sharding: create the client of the Lease: %w", err)
	}
	m := newMember(client.Leases(options.Namespace), newName(), options)
	if err := m.checkSetUp(ctx); err != nil {
		return nil, err
	}
	return m, nil
}

// ownConfig keeps renewals from waiting behind the controller's requests.
func ownConfig(config *rest.Config) *rest.Config {
	config = rest.CopyConfig(config)
	config.RateLimiter = nil
	config.QPS = -1
	config.ContentConfig = rest.ContentConfig{ContentType: runtime.ContentTypeJSON}
	if config.Dial == nil {
		// client-go shares a connection between equal configurations, unless they have a dialer.
		config.Dial = (&net.Dialer{}).DialContext
	}
	return config
}

func newName() string {
	host, _ := os.Hostname() // the random suffix alone makes the name unique
	return memberName(host)
}

var notInNames = regexp.MustCompile(`[^A-Za-z0-9]+`)

// memberName fits the 63 characters that an annotation's name may have after its prefix.
func memberName(host string) string {
	host = notInNames.ReplaceAllString(host, "-")
	host = strings.Trim(host[:min(len(host), 54)], "-")
	return fmt.Sprintf("%s-%08x", cmp.Or(host, "member"), rand.Uint32())
}

func (m *Member) checkSetUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if err := m.checkLease(ctx); err != nil {
		return err
	}
	dryRun := []string{metav1.DryRunAll}
	if _, err := m.leases.Create(ctx, m.newLease(), metav1.CreateOptions{DryRun: dryRun}); err != nil && !apierrors.IsAlreadyExists(err) {
		return m.setUpError("create", err)
	}
	_, err := m.leases.Patch(ctx, m.group, types.JSONPatchType, []byte("[]"), metav1.PatchOptions{DryRun: dryRun})
	if err != nil && !apierrors.IsNotFound(err) {
		return m.setUpError("patch", err)
	}
	return nil
}

// checkLease also begins the wait for the join.
func (m *Member) checkLease(ctx context.Context) error {
	read := &lease{}
	found, err := m.leases.Get(ctx, m.group, metav1.GetOptions{})
	if err == nil {
		if read, err = parseLease(found.ObjectMeta); err != nil {
			return m.unusable(err)
		}
	} else if !apierrors.IsNotFound(err) {
		return m.setUpError("get", err)
	}
	m.joinWait.observe(read, m.state.times, m.now())
	return nil
}

func (m *Member) setUpError(verb string, err error) error {
	remedy := "check the address of the apiserver and the credentials"
	if apierrors.IsForbidden(err) {
		remedy = "grant get, create and patch on leases.coordination.k8s.io in that namespace"
	} else if apierrors.IsNotFound(err) {
		remedy = "create the namespace, or name another"
	}
	return fmt.Errorf("sharding: cannot %s the Lease %s/%s (%w); %s", verb, m.namespace, m.group, err, remedy)
}

func (m *Member) unusable(err error) error {
	return fmt.Errorf("sharding: cannot use the Lease %s/%s: %w", m.namespace, m.group, err)
}

func (m *Member) newLease() *coordinationv1.Lease {
	return &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: m.group, Annotations: newAnnotations()}}
}
