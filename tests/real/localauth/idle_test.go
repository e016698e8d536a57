// Tests of the reviews that weir sends for open watches, with the roles that `weir rbac` prints.

package localauth

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

// round is the interval at which weir reauthorizes an open watch with the flags shortInterval.
const round = 5 * time.Second

var shortInterval = []string{"--recheck-interval", round.String()}

// tokenWithPrintedRoles returns a token of the workload's service account "weir", with the roles of `weir rbac`.
func (w workload) tokenWithPrintedRoles(flags ...string) string {
	arguments := append([]string{"rbac", "--mirror", strings.Join(workloadMirrors, ",")}, flags...)
	printed, err := roles.FromCommand(w.plane.WeirCommand(w.t.Context(), arguments...))
	if err != nil {
		w.t.Fatal(err)
	}
	var rules []rbacv1.PolicyRule
	for _, role := range printed {
		rules = append(rules, role.Rules...)
	}
	w.createNamed(core(w.namespace, "serviceaccounts"), "weir")
	w.grant("", w.namespace+"-weir", account(w.namespace, "weir"), rules...)
	own := w.accountToken(w.namespace, "weir", nil)
	direct := own.connect(w.plane.A.Direct())
	defer direct.Close()
	w.awaitUpstream(caller{description: own.description, direct: direct}, list(pods.path("")))
	return own.token
}

// TestIdleWatchesCauseNoAccessReviews counts reviews in the audit log. The authentications of an unbound token are
// its clock: it ends after three of them.
func TestIdleWatchesCauseNoAccessReviews(t *testing.T) {
	t.Parallel()
	const watchesPerCaller, rounds = 5, 3
	w := newWorkload(t, shared, "idle")
	w.createNamed(core(w.namespace, "serviceaccounts"), "unbound")
	w.putBinding(w.namespace, "others", role("agent"), user("idler"), account("", "unbound"))
	p := w.startWeirAs(w.tokenWithPrintedRoles("--local-authorization"), workloadMirrors, shortInterval...)
	p.awaitPods(w)
	var streams []*client.Stream
	for _, credential := range []credential{w.certificate("idler"), w.kubelet(w.namespace), w.podToken(), w.accountToken(w.namespace, "unbound", nil)} {
		c := p.caller(credential)
		for number := range watchesPerCaller {
			streams = append(streams, p.watchLocally(c, fmt.Sprintf("%s&labelSelector=!absent-%d", w.settingsWatch(), number)))
		}
	}

	log := audit.NewLog(shared.A)
	reviews := func(account, resource string, since time.Time) []audit.Entry {
		found, err := log.Requests(audit.Filter{User: accountUser(w.namespace, account), Resource: resource, Since: since})
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	awaitRounds := func(count int, since time.Time) {
		wait.Eventually(t, "the unbound token is authenticated again", timeout, func() error {
			if found := len(reviews("unbound", "selfsubjectreviews", since)); found < count {
				return fmt.Errorf("%d times, want %d; %s", found, count, p.state())
			}
			return nil
		})
	}
	// One round lets the reviews of the watches' start pass.
	awaitRounds(1, time.Now())
	checksBefore := p.metrics().Sum(crossChecks)
	since := time.Now()
	awaitRounds(rounds, since)
	p.assertDelivers(w.namespace, "settings", streams...)
	log.Fence(t, "localauth-idle-fence")

	// weir reviews a certificate's user under its own name.
	accessReviews := slices.Concat(reviews("weir", "subjectaccessreviews", since),
		reviews("agent", "selfsubjectaccessreviews", since), reviews("unbound", "selfsubjectaccessreviews", since))
	if late := int(p.metrics().Sum(crossChecks) - checksBefore); len(accessReviews) > late {
		t.Errorf("access reviews beyond %d cross-checks: %v", late, accessReviews)
	}
	if found := reviews("agent", "selfsubjectreviews", since); len(found) > 0 {
		t.Errorf("the pod-bound token was authenticated again: %v", found)
	}
	found := reviews("unbound", "selfsubjectreviews", since)
	if elapsed := time.Since(since); len(found) > int(elapsed/round)+2 {
		t.Errorf("the unbound token was authenticated %d times in %s", len(found), elapsed)
	}
}

// TestReadsAreReviewedWithoutTheOptionalRole starts a weir that may not read /flagz.
func TestReadsAreReviewedWithoutTheOptionalRole(t *testing.T) {
	t.Parallel()
	w := newWorkload(t, shared, "unprivileged")
	p := w.startWeirAs(w.tokenWithPrintedRoles(), workloadMirrors)
	p.awaitReason("flagz_forbidden")
	c := p.caller(w.podToken())
	p.awaitUpstream(c, w.settingsWatch())
	stream := c.through.MustWatch(t, w.settingsWatch())
	p.assertReviewed(c, w.settingsWatch(), outcome.isServedByMirror)
	w.remove(rbacPath(w.namespace, "rolebindings", "agent"))
	p.assertEnds(stream, c, w.settingsWatch())
}
