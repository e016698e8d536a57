// Commands and waiting.

package nodes

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/wait"
)

const (
	requestTimeout = time.Minute
	awaitTimeout   = 5 * time.Minute
	// pollInterval leaves the CPU to the cluster.
	pollInterval = time.Second
)

// sh runs commands that must succeed, and returns their output.
func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := shell.Run(script)
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, script, out)
	}
	return out
}

func await(t *testing.T, description string, attempt func() error) {
	t.Helper()
	wait.Eventually(t, description, awaitTimeout, func() error {
		err := attempt()
		if err != nil {
			wait.Sleep(t.Context(), pollInterval)
		}
		return err
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func assertContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func podsOf(t *testing.T, namespace string) []corev1.Pod {
	t.Helper()
	list, err := admin.CoreV1().Pods(namespace).List(t.Context(), metav1.ListOptions{})
	check(t, err)
	return list.Items
}

func isReady(pod corev1.Pod) bool {
	for _, condition := range pod.Status.Conditions {
		if condition.Type == corev1.PodReady {
			return condition.Status == corev1.ConditionTrue && pod.DeletionTimestamp == nil
		}
	}
	return false
}
