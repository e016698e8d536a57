// Tests of the ServiceMonitor, the alerts and the dashboard.

package deploy

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

// ruleFile is a file of Prometheus rules, or the spec of a PrometheusRule.
type ruleFile struct {
	Groups []ruleGroup `json:"groups"`
}

type ruleGroup struct {
	Name  string `json:"name"`
	Rules []rule `json:"rules"`
}

type rule struct {
	Alert       string            `json:"alert,omitempty"`
	Record      string            `json:"record,omitempty"`
	Expr        string            `json:"expr"`
	For         string            `json:"for,omitempty"`
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// decodeSpec decodes the spec of the custom resource named weir.
func decodeSpec(t *testing.T, m manifests, kind string, into any) {
	t.Helper()
	if err := json.Unmarshal(must(json.Marshal(custom(m, kind)["weir"].Object["spec"]))(t), into); err != nil {
		t.Fatal(err)
	}
}

func alerts(t *testing.T, m manifests) ruleGroup {
	t.Helper()
	var rules ruleFile
	if decodeSpec(t, m, "PrometheusRule", &rules); len(rules.Groups) != 1 {
		t.Fatalf("there are %d groups of rules", len(rules.Groups))
	}
	return rules.Groups[0]
}

// panels returns the dashboard's queries as recording rules, with values in place of Grafana's variables.
func panels(t *testing.T, m manifests) ruleGroup {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Type, Title string
			Targets     []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(named[corev1.ConfigMap](t, m, "weir-dashboard").Data["weir.json"]), &dashboard); err != nil {
		t.Fatal(err)
	}
	variables := strings.NewReplacer("$__rate_interval", "5m", "$namespace", namespace, "$pod", ".*")
	group := ruleGroup{Name: "dashboard"}
	for _, panel := range dashboard.Panels {
		if (panel.Type == "row") != (len(panel.Targets) == 0) {
			t.Errorf("the %s %q has %d queries", panel.Type, panel.Title, len(panel.Targets))
		}
		for _, target := range panel.Targets {
			group.Rules = append(group.Rules, rule{Record: fmt.Sprint("query_", len(group.Rules)), Expr: variables.Replace(target.Expr)})
		}
	}
	return group
}

// promtool runs in a new directory, in which rules.yaml has the rules, and tests.yaml their unit tests.
func promtool(t *testing.T, rules ruleGroup, args ...string) {
	t.Helper()
	command := exec.Command("promtool", args...)
	command.Dir = t.TempDir()
	for name, content := range map[string][]byte{
		"rules.yaml": must(yaml.Marshal(ruleFile{[]ruleGroup{rules}}))(t), "tests.yaml": must(os.ReadFile(alertTests))(t),
	} {
		if err := os.WriteFile(filepath.Join(command.Dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := command.CombinedOutput(); err != nil {
		t.Errorf("promtool %q: %v\n%s", args, err, out)
	}
}

const alertTests = "testdata/alerts.yaml"

func TestEveryAlertFiresAndStaysQuiet(t *testing.T) {
	rules := alerts(t, render(t, namespace, everything))
	promtool(t, rules, "check", "rules", "rules.yaml")
	promtool(t, rules, "test", "rules", "tests.yaml")
	tests := string(must(os.ReadFile(alertTests))(t))
	for _, rule := range rules.Rules {
		_, test, _ := strings.Cut(tests, "- name: "+rule.Alert+"\n")
		test, _, _ = strings.Cut(test, "- name: ")
		if !strings.Contains(test, fmt.Sprintf("alertname=%q", rule.Alert)) || !strings.Contains(test, "exp_samples: []") {
			t.Errorf("%s has no test in which it fires and is quiet", rule.Alert)
		}
	}
}

// The package guides checks that the sections exist.
func TestEveryAlertLinksToItsRunbookSection(t *testing.T) {
	for _, rule := range alerts(t, render(t, namespace, everything)).Rules {
		if got := rule.Annotations["runbook_url"]; got != "https://docs.weir.test/runbook.md#"+strings.ToLower(rule.Alert) {
			t.Errorf("%s links to %q", rule.Alert, got)
		}
	}
}

func TestDashboardQueriesAreValid(t *testing.T) {
	promtool(t, panels(t, render(t, namespace, everything)), "check", "rules", "rules.yaml")
}

func TestServiceMonitorScrapesEveryPodAsTheJobWeir(t *testing.T) {
	m := render(t, namespace, everything, sharded)
	var monitor struct {
		JobLabel  string
		Selector  metav1.LabelSelector
		Endpoints []struct{ Port string }
	}
	decodeSpec(t, m, "ServiceMonitor", &monitor)
	var scraped []string
	for _, service := range all[corev1.Service](m) {
		if !must(metav1.LabelSelectorAsSelector(&monitor.Selector))(t).Matches(labels.Set(service.Labels)) {
			continue
		}
		port := service.Spec.Ports[0]
		if service.Labels[monitor.JobLabel] != "weir" || port.Name != monitor.Endpoints[0].Port || port.TargetPort.String() != "admin" {
			t.Errorf("%+v does not scrape the admin port of %v", monitor, service)
		}
		scraped = append(scraped, selected(t, m, &metav1.LabelSelector{MatchLabels: service.Spec.Selector})...)
	}
	if len(scraped) != len(m.workloads(t)) {
		t.Errorf("the pods of %v are scraped", scraped)
	}
}

func scrape(t *testing.T, pod *pods.Pod) string {
	t.Helper()
	scraper := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	response := must(scraper.Get("http://" + pod.Address("admin") + "/metrics"))(t)
	defer response.Body.Close()
	return string(must(io.ReadAll(response.Body))(t))
}

var (
	seriesPattern   = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? `)
	selectorPattern = regexp.MustCompile(`\b(\w+)\{(.*?)\}`)
	labelPattern    = regexp.MustCompile(`(\w+)(?:=|!=|=~|!~)"`)
	groupingPattern = regexp.MustCompile(`\b(?:by|on) \((.*?)\)`)
	templatePattern = regexp.MustCompile(`\$labels\.(\w+)`)
)

// targetLabels are added by Prometheus, as is the metric `up`.
var targetLabels = []string{"job", "namespace", "pod"}

// rareMetrics appear only after a failure, or with a mirror of Events. Their labels are taken from the reference, which is checked against the code.
var rareMetrics = []string{
	"weir_certificate_files_stale", "weir_client_limited_total", "weir_unscanned_events_total", "weir_upstream_scanned_events_total",
}

func captures(pattern *regexp.Regexp, text string) []string {
	var found []string
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

// exportedLabels returns the metrics of the running pods, with the names of their labels.
func exportedLabels(t *testing.T, s processes) map[string][]string {
	t.Helper()
	exported := map[string][]string{"up": nil}
	if len(s.shards) == 0 {
		exported["weir_holes"] = nil // only a proxy has it
	}
	for _, name := range rareMetrics {
		exported[name] = strings.Split(find(t, "docs/reference/metrics.md", "^\\| `"+name+"` \\| \\w+ \\| (.*?) \\|"), ", ")
	}
	for _, pod := range s.all() {
		for _, series := range seriesPattern.FindAllStringSubmatch(scrape(t, pod), -1) {
			exported[series[1]] = captures(labelPattern, series[2])
		}
	}
	return exported
}

// checkExported returns an error if a rule uses a metric or a label that does not exist, or a metric that has a
// target label of its own, which Prometheus would rename.
func checkExported(r rule, exported map[string][]string) error {
	available := slices.Clone(targetLabels)
	selectors := selectorPattern.FindAllStringSubmatch(r.Expr, -1)
	if len(selectors) == 0 || len(selectors) < strings.Count(r.Expr, "weir_") {
		return fmt.Errorf("a metric is not selected by its job in %s", r.Expr)
	}
	for _, selector := range selectors {
		own, is := exported[selector[1]]
		if !is || slices.ContainsFunc(own, func(label string) bool { return slices.Contains(targetLabels, label) }) {
			return fmt.Errorf("%s is not exported, or has a target label in %v", selector[1], own)
		}
		for _, label := range captures(labelPattern, selector[2]) {
			if !slices.Contains(own, label) && !slices.Contains(targetLabels, label) {
				return fmt.Errorf("%s has no label %s", selector[1], label)
			}
		}
		available = append(available, own...)
	}
	used := captures(templatePattern, r.Annotations["description"])
	for _, grouping := range captures(groupingPattern, r.Expr) {
		used = append(used, strings.Split(grouping, ", ")...)
	}
	for _, label := range used {
		if !slices.Contains(available, label) {
			return fmt.Errorf("no metric has the label %s in %s", label, r.Expr)
		}
	}
	return nil
}

// assertMetricsExported asserts that the pods export every metric and label of the alerts and the dashboard.
func assertMetricsExported(t *testing.T, s processes, weir *client.Client) {
	t.Helper()
	// A delivery lag needs a watch that a mirror serves, and an event.
	path := "/api/v1/namespaces/" + s.server.Namespace + "/configmaps"
	watch := weir.WithRepeats().MustWatch(t, path+"?watch=1&resourceVersion=0")
	defer watch.Close()
	if !client.FromMirror(watch.Header) {
		t.Errorf("the watch was answered by %q", watch.Header.Get(client.AnsweredByHeader))
	}
	m := render(t, namespace, everything)
	rules := append(alerts(t, m).Rules, panels(t, m).Rules...)
	wait.Eventually(t, "every metric is exported", patience, func() error {
		must(weir.Write(t.Context(), http.MethodPost, path, []byte(`{"metadata":{"generateName":"event-"}}`)))(t)
		metrics := scrape(t, s.server)
		for _, name := range []string{"serving", "webhook", "routing-ca", "routing-bundle"} {
			if !strings.Contains(metrics, fmt.Sprintf("weir_certificate_expiration_timestamp_seconds{certificate=%q}", name)) {
				return fmt.Errorf("the %s certificate has no gauge", name)
			}
		}
		exported := exportedLabels(t, s)
		for _, rule := range rules {
			if err := checkExported(rule, exported); err != nil {
				return err
			}
		}
		return nil
	})
}
