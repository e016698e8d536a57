// Fault profiles for the apiserver.

package fresh

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// faultProfile is a fault profile for the feeds' apiserver. It runs until ctx is done.
type faultProfile func(ctx context.Context, t testing.TB, random *rand.Rand)

// The ranges of the one-way etcd delay and of a freeze. A probe of a quiet resource takes four one-way trips
// plus upstream's own 100 ms, and a read may need two probes.
const (
	minLag, maxLag       = 2 * time.Millisecond, 20 * time.Millisecond
	minFreeze, maxFreeze = 50 * time.Millisecond, 300 * time.Millisecond
)

func randomDuration(random *rand.Rand, minimum, maximum time.Duration) time.Duration {
	return minimum + time.Duration(random.Int64N(int64(maximum-minimum)))
}

// lagging changes instance A's etcd delay every 500 ms, and freezes the instance every fourth time.
func lagging(ctx context.Context, t testing.TB, random *rand.Rand) {
	defer plane.A.EtcdRelay.Delay(0)
	for iteration := 0; ctx.Err() == nil; iteration++ {
		plane.A.EtcdRelay.Delay(randomDuration(random, minLag, maxLag))
		wait.Sleep(ctx, 500*time.Millisecond)
		if iteration%4 == 3 {
			freezeBriefly(ctx, t, random)
		}
	}
}

// frozen freezes instance A about half of the time.
func frozen(ctx context.Context, t testing.TB, random *rand.Rand) {
	for ctx.Err() == nil {
		freezeBriefly(ctx, t, random)
		wait.Sleep(ctx, randomDuration(random, minFreeze, maxFreeze))
	}
}

func freezeBriefly(ctx context.Context, t testing.TB, random *rand.Rand) {
	if err := plane.A.Process().Stop(); err != nil {
		t.Error(err)
	}
	wait.Sleep(ctx, randomDuration(random, minFreeze, maxFreeze))
	if err := plane.A.Process().Continue(); err != nil {
		t.Error(err)
	}
}

// balanced simulates a load balancer: it periodically cuts connections and routes new ones to the other
// instance. One of the instances lags. After each cut weir compares its mirrors before it proves anything, which
// takes seconds on a busy machine.
func balanced(ctx context.Context, t testing.TB, random *rand.Rand) {
	balance(ctx, t, func() time.Duration { return randomDuration(random, 3*time.Second, 5*time.Second) })
}

// slowlyBalanced keeps each connection long enough for an upstream bookmark, which takes up to 1.3 s plus the
// lag. With shorter connections nothing could advance a quiet resource's frontier.
func slowlyBalanced(ctx context.Context, t testing.TB, random *rand.Rand) {
	balance(ctx, t, func() time.Duration { return randomDuration(random, 5*time.Second, 10*time.Second) })
}

func balance(ctx context.Context, t testing.TB, dwellTime func() time.Duration) {
	plane.A.EtcdRelay.Delay(maxLag)
	plane.B.Relay.Refuse(true)
	plane.B.Relay.Cut()
	defer func() {
		plane.A.EtcdRelay.Delay(0)
		plane.B.Relay.Refuse(false)
		plane.A.Relay.SetTarget(plane.A.Address())
		plane.A.Relay.Cut()
	}()
	cut := 0
	for iteration := 0; ctx.Err() == nil; iteration++ {
		target := plane.A
		if iteration%2 == 0 {
			target = plane.B
		}
		plane.A.Relay.SetTarget(target.Address())
		cut += plane.A.Relay.Cut()
		wait.Sleep(ctx, dwellTime())
	}
	if cut == 0 && !modes.IsPlain() {
		t.Error("no connection was moved")
	}
}

// runWithFaults runs work under a fault profile.
func runWithFaults(t testing.TB, w faultProfile, seed uint64, work func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	if w != nil {
		group.Go(func() { w(ctx, t, rand.New(rand.NewPCG(seed, 0))) })
	}
	defer group.Wait()
	defer cancel()
	work()
}
