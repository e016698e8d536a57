// Tests that `make publish` replaces nothing. The package nodes installs what it pushes.

package release

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var unavailable = failure{http.StatusServiceUnavailable, "UNAVAILABLE", "service unavailable"}

// publisher has the files of `make dist` for the last commit, and a registry.
type publisher struct {
	*registry
	t       *testing.T
	dist    string
	version string
	commit  string
	// image and chart are the paths of the two manifests in the registry.
	image string
	chart string
}

func newPublisher(t *testing.T) *publisher {
	t.Parallel()
	p := &publisher{registry: newRegistry(t), t: t, dist: t.TempDir()}
	git := func(args ...string) string { return run(t, "git", args...).succeeds(t) }
	p.commit = git("rev-parse", "HEAD")[:8]
	p.version = regexp.MustCompile(`(?m)^version: (.*)`).FindStringSubmatch(git("show", "HEAD:deploy/chart/Chart.yaml"))[1]
	p.image, p.chart = "/v2/team/weir/manifests/"+p.version, "/v2/team/charts/weir/manifests/"+p.version
	run(t, "helm", "package", inCheckout(t, "deploy/chart"), "--version", p.version, "--destination", p.dist).succeeds(t)
	p.build("first", p.labels(p.commit))
	return p
}

func (*publisher) labels(commit string) string {
	return fmt.Sprintf(`{"org.opencontainers.image.revision": %q}`, commit)
}

// build writes an image whose only layer is the content.
func (p *publisher) build(content, labels string) {
	layout := p.t.TempDir()
	store := func(kind, content string) string {
		digest := blob{content: []byte(content)}.digest()
		write(p.t, layout, "blobs/"+strings.Replace(digest, ":", "/", 1), content)
		return fmt.Sprintf(`{"mediaType": "application/vnd.oci.image.%s", "digest": %q, "size": %d}`, kind, digest, len(content))
	}
	var layer bytes.Buffer
	compressor := gzip.NewWriter(&layer)
	fmt.Fprint(compressor, content)
	check(p.t, compressor.Close())
	config := fmt.Sprintf(`{"architecture": "amd64", "os": "linux", "config": {"Labels": %s}, "rootfs": {"type": "layers", "diff_ids": [%q]}}`,
		labels, blob{content: []byte(content)}.digest())
	manifest := fmt.Sprintf(`{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": %s, "layers": [%s]}`,
		store("config.v1+json", config), store("layer.v1.tar+gzip", layer.String()))
	write(p.t, layout, "index.json", `{"schemaVersion": 2, "manifests": [`+store("manifest.v1+json", manifest)+`]}`)
	write(p.t, layout, "oci-layout", `{"imageLayoutVersion": "1.0.0"}`)
	archive := filepath.Join(p.dist, "weir-image-"+p.version+"-x86_64-unknown-linux-gnu.tar")
	run(p.t, "tar", "-cf", archive, "-C", layout, "blobs", "index.json", "oci-layout").succeeds(p.t)
}

func (p *publisher) publish() result {
	// A home of its own keeps the user's logins out of the test.
	return run(p.t, "env", "HOME="+p.t.TempDir(), inCheckout(p.t, "release/publish.sh"), p.address+"/team", p.dist)
}

func (p *publisher) assertPublishes() {
	p.t.Helper()
	p.publish().succeeds(p.t)
	if !p.has(p.image) || !p.has(p.chart) {
		p.t.Errorf("the registry has the image: %v, the chart: %v", p.has(p.image), p.has(p.chart))
	}
}

func (p *publisher) assertRefuses(message string) {
	p.t.Helper()
	p.takeWrites()
	p.publish().failsWith(p.t, message)
	if writes := p.takeWrites(); writes > 0 {
		p.t.Errorf("the registry got %d writes", writes)
	}
}

func TestAVersionIsPublishedOnce(t *testing.T) {
	p := newPublisher(t)
	p.assertPublishes()
	p.assertRefuses("is already published")
	p.build("second", p.labels(p.commit))
	p.assertRefuses("is already published")
}

func TestAFailedLookupPushesNothing(t *testing.T) {
	p := newPublisher(t)
	for _, f := range []failure{
		unavailable,
		{http.StatusForbidden, "DENIED", "requested access to the resource is denied"},
		{http.StatusBadRequest, "UNKNOWN", "the storage says: manifest unknown"},
	} {
		for _, path := range []string{p.image, p.chart} {
			p.failOnce(http.MethodGet, path, f)
			p.assertRefuses("cannot tell whether")
		}
	}
}

func TestAnUnknownRepositoryHasNoVersion(t *testing.T) {
	p := newPublisher(t)
	p.failOnce(http.MethodGet, p.image, failure{http.StatusNotFound, "NAME_UNKNOWN", "repository name not known to registry"})
	p.failOnce(http.MethodGet, p.chart, failure{http.StatusNotFound, "NOT_FOUND", "repository team/charts/weir not found"})
	p.assertPublishes()
}

func TestOnlyTheSameImageCompletesAnInterruptedRun(t *testing.T) {
	p := newPublisher(t)
	p.failOnce(http.MethodPut, p.chart, failure{http.StatusForbidden, "DENIED", "denied"})
	p.publish().failsWith(t, "cannot push the chart")

	p.build("second", p.labels(p.commit))
	p.assertRefuses("is already published")
	p.build("first", p.labels(p.commit))
	p.failOnce(http.MethodPut, p.image, failure{http.StatusBadRequest, "TAG_INVALID", "the tag is immutable"})
	p.assertPublishes()
}

func TestAnImageMustNameTheLastCommit(t *testing.T) {
	p := newPublisher(t)
	for labels, message := range map[string]string{
		"{}":                   "names no commit",
		p.labels(""):           "names no commit",
		p.labels(p.commit[:1]): "names no commit",
		p.labels("00000000"):   "is of the commit 00000000",
	} {
		p.build("first", labels)
		p.assertRefuses(message)
	}
}
