// Today's members beside those of the released library, and on a Lease that the first release has left.

package sharding

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// releasedGoMember builds the recording member from the released commit, which the clone must have.
func releasedGoMember(t *testing.T) program {
	dir := t.TempDir()
	archive := filepath.Join(dir, "released.tar")
	must(t, runIn(inCheckout(""), "git", "archive", "--output", archive, cluster.ReleasedCommit, "controllers/go"))
	must(t, runIn(dir, "tar", "-xf", archive))
	p, err := buildMember(filepath.Join(dir, "controllers/go"), "released-member")
	must(t, err)
	p.language = "released-go"
	return p
}

func TestReleasedMembersShareAGroupWithNewOnes(t *testing.T) {
	modes.SkipUnlessLong(t)
	t.Parallel()
	programs := []program{releasedGoMember(t), goMember(t), rustMember(t)}
	g := newGroup(t, throughWeir, createObjects(t, 60, nil), programs...)
	defer g.verify()
	g.run("a released member creates the Lease", firstStart)
	g.objects.keepChanging(400 * time.Millisecond)
	g.run("an upgrade", func(g *group) {
		g.grow(3)
		g.leave(g.liveIn("released-go")...)
	})
	g.run("a rollback", func(g *group) {
		g.grow(3)
		g.leave(append(g.liveIn("go"), g.liveIn("rust")...)...)
	})
}

func TestMembersTakeOverAStoredLease(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(inCheckout("tests/real/sharding/testdata/lease-0.1.0.yaml"))
	must(t, err)
	var stored coordinationv1.Lease
	must(t, yaml.UnmarshalStrict(text, &stored))
	g := newGroup(t, throughWeir, createObjects(t, 20, nil), goMember(t), rustMember(t))
	_, err = admin.CoordinationV1().Leases(g.namespace).Create(t.Context(), &stored, metav1.CreateOptions{})
	must(t, err)
	g.grow(2)
}
