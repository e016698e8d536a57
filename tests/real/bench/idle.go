// The offload rows that count the requests of idle clients and mirrors. They need minutes but hardly any CPU, so they
// run beside the other rows, in a small cluster of their own. Each row has its own weir and its own users, by whose
// names the audit log is split.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	idleSettling = time.Minute
	idleWindow   = 5 * time.Minute
	// watchesPerCredential watches differ in their selector, so that no two share an access review.
	watchesPerCredential = 10
	// loneReadPeriod exceeds the time for which weir keeps a decision or a proof.
	loneReadPeriod = 20 * time.Second
	// loneReadTail is the time after a response in which requests still count towards the read.
	loneReadTail = time.Second
	// ownSuffix ends the name of a weir's own user.
	ownSuffix = "-own"
	// idlePrefix starts the name of every user of a row, or of its service account.
	idlePrefix = "idle-"
)

// idleCase is a row of the idle cluster.
type idleCase struct {
	title   string
	name    string
	mirrors []string
	// group is the group of the clients' static token.
	group string
	// start starts the clients of one side, which run until ctx is done.
	start func(b *testbed, ctx context.Context, s *idleSide) error
	// figures formats the requests of both sides.
	figures func(direct, proxied *idleSide, window time.Duration) idleFigures
}

// idleSide is the direct clients of a row, or its weir with the clients of that.
type idleSide struct {
	// user is the clients' name and static token.
	user     string
	endpoint client.Endpoint
	weir     *cluster.Weir
	answers  *samples
	// check tells after the window whether the clients were served as intended. If nil, answers tells.
	check func() error
	// reads has the start and end of each lone read.
	reads chan timeSpan
	// requests are those within the measured span.
	requests []audit.Entry
	measured timeSpan
}

type timeSpan struct{ start, end time.Time }

func (s timeSpan) contains(t time.Time) bool { return !t.Before(s.start) && t.Before(s.end) }

var (
	idleMirrors    = []string{"pods", "services", "configmaps", "nodes", "deployments.apps"}
	watchedMirrors = []string{"pods", "services"}
	errNoManager   = errors.New("no kube-controller-manager")
)

var idleCases = []idleCase{
	{"a lone consistent read: requests for each", "lone", []string{"services"}, agentGroup, (*testbed).startLoneReads, loneReadFigures},
	{"an idle mirror: requests a minute", "mirror", idleMirrors, agentGroup, (*testbed).startNoClient, mirrorFigures},
	{"idle watches of a certificate: requests a minute", "certificate", watchedMirrors, agentGroup,
		(*testbed).startCertificateWatches, watchFigures("0 for the watches", 0)},
	{"idle watches of a pod-bound token: requests a minute", "bound", watchedMirrors, agentGroup,
		(*testbed).startBoundWatches, watchFigures("1 in 10 minutes for the watches", 0.1)},
	{"idle watches of another token: requests a minute", "static", watchedMirrors, agentGroup,
		(*testbed).startStaticWatches, watchFigures("≤ 12 for the watches", 12)},
	{"an idle kube-controller-manager: requests a minute", "manager", nil, "system:masters", (*testbed).startManager, managerFigures},
}

// position is the place of the row in the table, after the workloads.
func (c idleCase) position() int {
	return workloadRows + 1 + slices.IndexFunc(idleCases, func(other idleCase) bool { return other.name == c.name })
}

func (c idleCase) directUser() string  { return idlePrefix + c.name + "-direct" }
func (c idleCase) proxiedUser() string { return idlePrefix + c.name + "-proxied" }

func measureIdleCases(ctx context.Context, s settings, cases []idleCase, report *offloadReport) error {
	if len(cases) == 0 {
		return nil
	}
	options := cluster.Options{
		SingleAPIServer: true, Unseeded: true,
		AuditRules: `{"level":"None","users":["admin","system:apiserver"]},{"level":"Metadata"}`,
	}
	for _, c := range cases {
		groups := map[string]string{c.directUser(): c.group, c.proxiedUser(): c.group, c.proxiedUser() + ownSuffix: "system:masters"}
		for user, group := range groups {
			options.Users = append(options.Users, fmt.Sprintf(`%[1]s,%[1]s,%[1]s,"%s"`, user, group))
		}
	}
	return withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		if err := b.createAgentRole(ctx); err != nil {
			return err
		}
		return inParallel(len(cases), len(cases), func(n int) error {
			switch err := b.measureIdleCase(ctx, cases[n], report); {
			case errors.Is(err, errNoManager):
				report.addNote("kube-controller-manager was not measured: it is not built, and BENCH_MANAGER is not set.")
			case err != nil:
				report.addFailure(cases[n].position(), cases[n].title, err)
			}
			return nil
		})
	})
}

func (b *testbed) measureIdleCase(ctx context.Context, c idleCase, report *offloadReport) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	weir, err := b.StartMeasuredAt(ctx, c.name, b.A, c.proxiedUser()+ownSuffix, c.mirrors)
	if err != nil {
		return err
	}
	defer weir.Kill()
	direct := &idleSide{user: c.directUser(), endpoint: b.A.Direct(), answers: newSamples()}
	proxied := &idleSide{user: c.proxiedUser(), endpoint: weir.Endpoint(0), answers: newSamples(), weir: weir}
	if err := errors.Join(c.start(b, ctx, direct), c.start(b, ctx, proxied)); err != nil {
		return err
	}
	if err := sleep(ctx, b.window(idleSettling)); err != nil {
		return err
	}
	start := time.Now()
	window := b.window(idleWindow)
	// The audit log gets a request only with its response.
	if err := sleep(ctx, window+maxProofWait); err != nil {
		return err
	}
	entries, err := audit.NewLog(b.A).Requests(audit.Filter{})
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(entries, func(e audit.Entry) bool { return e.User.Username == proxied.user+ownSuffix }) {
		return errors.New("the audit log has no request of weir")
	}
	direct.collect(entries, start, window)
	proxied.collect(entries, start, window)
	figures := c.figures(direct, proxied, window)
	figures.void = errors.Join(figures.void, direct.checkClients(), proxied.checkClients())
	report.addIdle(c, figures, proxied.requests)
	return nil
}

// collect keeps the side's reads and reviews within the window. A request of no row's user, such as an anonymous
// health check, counts against every weir. The probes of /readyz are a load balancer's, and are left out.
func (s *idleSide) collect(entries []audit.Entry, start time.Time, window time.Duration) {
	s.measured = timeSpan{start, start.Add(window)}
	for _, e := range entries {
		user := e.User.Username
		isOwn := strings.Contains(user, s.user) || s.weir != nil && !strings.Contains(user, idlePrefix)
		isRead := slices.Contains([]string{"get", "list", "watch"}, e.Verb) && e.URI != "/readyz"
		if isOwn && (isRead || isReview(e)) && s.measured.contains(e.Received) {
			s.requests = append(s.requests, e)
		}
	}
}

func isReview(e audit.Entry) bool { return strings.HasSuffix(e.ObjectRef.Resource, "reviews") }

func (s *idleSide) checkClients() error {
	switch {
	case s.check != nil:
		return s.check()
	case s.weir == nil:
		return s.answers.check("direct", isDirect, 1)
	}
	return s.answers.check("weir", isMirrorOrDirectRead, 1)
}

func (s *idleSide) count(matches func(audit.Entry) bool) (count int) {
	for _, e := range s.requests {
		if matches(e) {
			count++
		}
	}
	return count
}

func (s *idleSide) perMinute(window time.Duration) float64 {
	return float64(len(s.requests)) / window.Minutes()
}
