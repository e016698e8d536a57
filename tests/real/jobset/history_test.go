// The seeded history, and the state that it leads to.

package jobset

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const historySets = 40

// action is what a user or the Job controller does to a JobSet.
type action string

const (
	create           action = "create"
	suspendOrResume  action = "suspend or resume"
	completeJob      action = "complete a Job"
	completeAllJobs  action = "complete all Jobs"
	failJob          action = "fail a Job"
	deleteBackground action = "delete"
	deleteForeground action = "delete in the foreground"
	recreate         action = "delete and create again"
	// A finalizer keeps the old Service until the next round. JobSet takes any Service of the right name for its own, and neither
	// fails nor requeues. So only the deletion of a child of another uid, mostly in another replica, gets the successor its Service.
	recreateHoldingService action = "delete and create again, and hold the old Service"
	releaseService         action = "release the old Service"
)

// state is what one name's objects must come to.
type state struct {
	name string
	// number counts the JobSets that have had the name.
	number      int
	exists      bool
	isSuspended bool
	restarts    int
	// completed is the number of complete Jobs, which are the first. If the JobSet has failed, the next Job has failed.
	completed     int
	terminal      string
	hasOldService bool
}

// step is an action with the states before and after it.
type step struct {
	action        action
	before, after state
}

// change is what happens to a group in the middle of a round.
type change string

const (
	noChange change = "none"
	join     change = "join"
	stop     change = "stop"
	crash    change = "crash"
)

// round has one step for each name. Every side settles before the next round, so timing does not decide the outcome.
type round struct {
	steps  []step
	change change
	// victim selects the replica that stops or crashes, modulo their number.
	victim int
}

func newHistory(seed uint64) []round {
	random := rand.New(rand.NewPCG(seed, 0))
	states := make([]state, historySets)
	for i := range states {
		states[i].name = fmt.Sprintf("set-%02d", i)
	}
	var rounds []round
	for _, c := range newChanges(random) {
		r := round{change: c, victim: random.IntN(1 << 16)}
		for _, i := range random.Perm(len(states)) {
			choices := states[i].actions()
			a := choices[random.IntN(len(choices))]
			after := states[i].after(a, random)
			r.steps = append(r.steps, step{action: a, before: states[i], after: after})
			states[i] = after
		}
		rounds = append(rounds, r)
	}
	return rounds
}

// newChanges pairs each departure with a join, so that a group has two to four replicas. A take-over reconciles a slot's objects
// anew, which hides a lost event, so the last round has no change.
func newChanges(random *rand.Rand) []change {
	departures := []change{stop, crash, crash}
	changes := []change{noChange}
	for _, i := range random.Perm(len(departures)) {
		pair := []change{departures[i], join}
		if random.IntN(2) == 0 {
			slices.Reverse(pair)
		}
		changes = append(changes, pair...)
	}
	return append(changes, noChange)
}

// actions returns those that are possible, each as often as it should be likely.
func (s state) actions() []action {
	removals := []action{deleteBackground, deleteForeground, recreate, recreateHoldingService}
	switch {
	case !s.exists:
		return []action{create}
	case s.hasOldService:
		return []action{releaseService}
	case s.terminal != "":
		return removals
	case s.isSuspended:
		return append(removals, slices.Repeat([]action{suspendOrResume}, 8)...)
	}
	return slices.Concat(removals, []action{completeAllJobs}, slices.Repeat([]action{suspendOrResume, completeJob, failJob, failJob}, 2))
}

func (s state) after(a action, random *rand.Rand) state {
	switch a {
	case create, recreate, recreateHoldingService:
		return state{name: s.name, number: s.number + 1, exists: true, isSuspended: random.IntN(4) == 0, hasOldService: a == recreateHoldingService}
	case deleteBackground, deleteForeground:
		return state{name: s.name, number: s.number}
	case releaseService:
		s.hasOldService = false
	case suspendOrResume:
		s.isSuspended = !s.isSuspended
	case completeJob:
		s.completed++
	case completeAllJobs:
		s.completed = jobsPerSet
	case failJob:
		if s.restarts == maxRestarts {
			s.terminal = "Failed"
		} else {
			s.restarts++
			s.completed = 0
		}
	}
	if s.completed == jobsPerSet {
		s.terminal = "Completed"
	}
	return s
}

// play sends the steps' writes to the apiserver, and does not wait for JobSet.
func (s *site) play(ctx context.Context, steps []step) error {
	for _, step := range steps {
		if err := s.playStep(ctx, step); err != nil {
			return fmt.Errorf("%s: %s: %w", step.after.name, step.action, err)
		}
	}
	return nil
}

func (s *site) playStep(ctx context.Context, step step) error {
	name := step.after.name
	switch step.action {
	case recreateHoldingService:
		if err := s.patch(ctx, servicesPath+"/"+name, `{"metadata": {"finalizers": ["weir.test/held"]}}`); err != nil {
			return err
		}
		fallthrough
	case recreate:
		if err := s.delete(ctx, jobSetsPath+"/"+name, metav1.DeletePropagationBackground); err != nil {
			return err
		}
		fallthrough
	case create:
		uid, err := s.create(ctx, name, step.after.isSuspended)
		s.incarnations[uid] = incarnation(name, step.after.number)
		return err
	case releaseService:
		return s.patch(ctx, servicesPath+"/"+name, `{"metadata": {"finalizers": null}}`)
	case deleteBackground:
		return s.delete(ctx, jobSetsPath+"/"+name, metav1.DeletePropagationBackground)
	case deleteForeground:
		return s.delete(ctx, jobSetsPath+"/"+name, metav1.DeletePropagationForeground)
	case suspendOrResume:
		return s.setSuspended(ctx, name, step.after.isSuspended)
	case failJob:
		return s.patch(ctx, jobsPath+"/"+jobName(name, step.before.completed)+"/status", failedStatus)
	case completeJob, completeAllJobs:
		for index := step.before.completed; index < step.after.completed; index++ {
			if err := s.patch(ctx, jobsPath+"/"+jobName(name, index)+"/status", completeStatus); err != nil {
				return err
			}
		}
	}
	return nil
}

// An outline has the fields that show whether JobSet has finished a round.
const (
	jobSetOutline  = "%s, restarts %d, terminal state %q, suspended %t, with %d succeeded and %d suspended Jobs"
	jobOutline     = "of %s, attempt %s, suspended %t, %q"
	serviceOutline = "of %s, deleted %t"
)

// outline returns what the round leads to.
func (r round) outline() descriptions {
	want := descriptions{}
	for _, step := range r.steps {
		if step.after.exists {
			step.after.addOutline(want)
		}
	}
	return want
}

func (s state) addOutline(to descriptions) {
	owner := incarnation(s.name, s.number)
	suspendedJobs := 0
	if s.isSuspended {
		suspendedJobs = jobsPerSet - s.completed
	}
	to["JobSet "+s.name] = fmt.Sprintf(jobSetOutline, owner, s.restarts, s.terminal, s.isSuspended, s.completed, suspendedJobs)

	attempt := strconv.Itoa(s.restarts)
	for index := range jobsPerSet {
		key := "Job " + jobName(s.name, index)
		switch {
		case index < s.completed:
			to[key] = fmt.Sprintf(jobOutline, owner, attempt, false, batchv1.JobComplete)
		case s.terminal == "":
			to[key] = fmt.Sprintf(jobOutline, owner, attempt, s.isSuspended, "")
		case index == s.completed:
			to[key] = fmt.Sprintf(jobOutline, owner, attempt, false, batchv1.JobFailed)
		}
	}

	if s.hasOldService {
		owner = incarnation(s.name, s.number-1)
	}
	to["Service "+s.name] = fmt.Sprintf(serviceOutline, owner, s.hasOldService)
}

// outline returns what the apiserver has.
func (s *site) outline(ctx context.Context) (descriptions, error) {
	sets, err := list[jobSet](ctx, s, jobSetsPath)
	if err != nil {
		return nil, err
	}
	jobs, err := list[batchv1.Job](ctx, s, jobsPath)
	if err != nil {
		return nil, err
	}
	services, err := list[corev1.Service](ctx, s, servicesPath+withoutAPIServer)
	if err != nil {
		return nil, err
	}

	got := descriptions{}
	for _, set := range sets {
		succeeded, suspended := set.jobCounts()
		got["JobSet "+set.Name] = fmt.Sprintf(jobSetOutline, s.nameUID(string(set.UID)), set.Status.Restarts, set.Status.TerminalState,
			set.isSuspended(), succeeded, suspended)
	}
	for _, job := range jobs {
		var lastCondition batchv1.JobConditionType
		for _, condition := range job.Status.Conditions {
			lastCondition = condition.Type
		}
		attempt := job.Labels["jobset.sigs.k8s.io/restart-attempt"]
		got["Job "+job.Name] = fmt.Sprintf(jobOutline, s.ownerOf(&job), attempt, *job.Spec.Suspend, lastCondition)
	}
	for _, service := range services {
		got["Service "+service.Name] = fmt.Sprintf(serviceOutline, s.ownerOf(&service), service.DeletionTimestamp != nil)
	}
	return got, nil
}

func (s *site) ownerOf(child metav1.Object) string {
	if owner := metav1.GetControllerOf(child); owner != nil {
		return s.nameUID(string(owner.UID))
	}
	return "nobody"
}
