// Package released runs the binary of the last release beside the one under test.
package released

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/manual"
	"weir.dev/tests/real/wait"
)

const (
	configMaps = "/api/v1/namespaces/default/configmaps"
	patience   = time.Minute
)

var plane *cluster.Cluster

func TestMain(m *testing.M) {
	// A page at a revision that the proxy has yet to reach must come from the nodes too.
	cluster.DisableDirectReads()
	os.Exit(cluster.Run(m, func(ctx context.Context) (*cluster.Cluster, error) {
		checkout, err := manual.Checkout()
		if err == nil {
			err = cluster.ProvideReleasedBinary(checkout)
		}
		if err == nil {
			plane, err = cluster.Start(ctx, cluster.Options{NoWeir: true, SingleAPIServer: true, Unseeded: true})
		}
		return plane, err
	}))
}

func released() string { return os.Getenv(cluster.ReleasedBinaryEnv) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The script for completion names every command with its flags.
func TestEveryReleasedFlagRemains(t *testing.T) {
	flagsOf := func(binary string) map[string]bool {
		script, err := exec.Command(binary, "completion", "bash").Output()
		check(t, err)
		flags := map[string]bool{}
		for _, command := range regexp.MustCompile(`(\w+)\)\s+opts="([^"]*)"`).FindAllStringSubmatch(string(script), -1) {
			for _, word := range regexp.MustCompile(`(?:^| )[-a-z0-9]+`).FindAllString(command[2], -1) {
				flags[command[1]+" "+strings.TrimSpace(word)] = true
			}
		}
		return flags
	}
	before, after := flagsOf(released()), flagsOf(cluster.WeirBinary())
	if len(before) < 100 {
		t.Fatalf("found only %v", before)
	}
	for flag := range before {
		// The script also names these hidden flags, which neither the help nor the manual offers.
		if !after[flag] && !strings.HasSuffix(flag, " --load-grace") && !strings.HasSuffix(flag, " --review-wait") {
			t.Errorf("%s is gone", flag)
		}
	}
}

// An old and a new proxy serve while the nodes go back to the release one by one, and forward again.
func TestBothReleasesServeFromEveryMixOfNodes(t *testing.T) {
	connect := func(endpoint client.Endpoint) *client.Client {
		c := client.New(endpoint, cluster.AdminToken, "released").WithRepeats()
		t.Cleanup(c.Close)
		return c
	}
	direct := connect(plane.A.Direct())
	create := func(name string) {
		wait.Eventually(t, "a config map", patience, func() error {
			body := fmt.Appendf(nil, `{"metadata":{"name":%q},"data":{"text":%q}}`, name, strings.Repeat("x", 3_000))
			_, err := direct.Write(t.Context(), http.MethodPost, configMaps, body)
			return err
		})
	}
	for n := range 400 {
		create(fmt.Sprint("seed-", n))
	}
	weir, err := plane.StartMeasuredFleet(t.Context(), cluster.Topology{
		Shards: 2, Replicas: 2, Proxies: 2,
		Arguments: []string{"--mirror", "configmaps"}, ProxyArguments: []string{"--local-replica-memory", "0", cluster.AccessLogFlag},
	})
	check(t, err)
	t.Cleanup(weir.Kill)
	fleet := weir.Fleet
	replace := func(member *cluster.Member, binary string) {
		member.Binary = binary
		check(t, member.Restart())
		check(t, member.AwaitReady(t.Context(), patience))
		for _, proxy := range fleet.Proxies {
			wait.Eventually(t, "a session with every node", patience, func() error {
				if metrics, err := proxy.Metrics(t.Context()); metrics.Sum("weir_sessions_up") != 4 {
					return fmt.Errorf("%s has %v: %v", proxy.Name, metrics.Sum("weir_sessions_up"), err)
				}
				return nil
			})
		}
	}
	replace(fleet.Proxies[0], released())
	proxies := []*client.Client{connect(weir.Endpoint(0)), connect(weir.Endpoint(1))}
	var watches []*client.Stream
	for _, proxy := range proxies {
		watch := proxy.MustWatch(t, configMaps+"?watch=1&resourceVersion=0")
		if watch.Take(t, 400, patience); !client.FromMirror(watch.Header) {
			t.Fatal("the watch was passed through")
		}
		watches = append(watches, watch)
	}
	// The names of the metrics that each binary has shown.
	metrics := map[string]map[string]bool{released(): {}, "": {}}
	for round, binary := range []string{released(), ""} {
		for _, node := range fleet.Nodes {
			replace(node, binary)
			name := fmt.Sprint(node.Name, "-", round)
			create(name)
			for n, watch := range watches {
				event := watch.Must(t, patience).Meta()
				if event.Metadata.Name != name {
					t.Fatalf("proxy %d sent %v, want %s", n, event, name)
				}
				assertPages(t, fmt.Sprint("?limit=250&resourceVersionMatch=Exact&resourceVersion=", event.RV()), direct, proxies[n], proxies[1-n])
			}
			for _, member := range fleet.Members() {
				series, err := member.Metrics(t.Context())
				check(t, err)
				for name := range series {
					metrics[member.Binary][strings.Split(name, "{")[0]] = true
				}
			}
		}
	}
	for name := range metrics[released()] {
		if !metrics[""][name] {
			t.Errorf("the metric %s is gone", name)
		}
	}
}

// assertPages reads one compressed page from each proxy in turn, and compares it with the apiserver's.
func assertPages(t *testing.T, query string, direct *client.Client, proxies ...*client.Client) {
	t.Helper()
	for _, proxy := range proxies {
		response := proxy.Must(t, client.Request{Path: configMaps + query, Header: http.Header{"Accept-Encoding": {"gzip"}}})
		reader, err := gzip.NewReader(bytes.NewReader(response.Body))
		check(t, err)
		page, err := io.ReadAll(reader)
		check(t, err)
		if !client.FromMirror(response.Header) || !bytes.Equal(page, direct.Get(t, configMaps+query).Body) {
			t.Fatalf("%s from %q differs: %s", query, response.Header.Get(client.AnsweredByHeader), client.Excerpt(page))
		}
		list, err := client.ParseList(page)
		check(t, err)
		query = "?continue=" + url.QueryEscape(list.Metadata.Continue)
	}
}
