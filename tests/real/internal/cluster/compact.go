// etcd compaction.

package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// Compact compacts etcd, discarding all revisions below before.
func (c *Cluster) Compact(ctx context.Context, before uint64) error {
	status, response, err := c.postToEtcd(ctx, "/v3/kv/compaction", map[string]any{"revision": fmt.Sprint(before), "physical": true})
	if err == nil && status != http.StatusOK && !strings.Contains(response, compacted) {
		err = fmt.Errorf("etcd: compaction: %d %s", status, response)
	}
	return err
}

// compacted is part of etcd's error message for a compacted revision.
const compacted = "has been compacted"

// HasRevision reports whether etcd can still serve a read at the revision.
func (c *Cluster) HasRevision(ctx context.Context, revision uint64) (bool, error) {
	key := []byte("/registry/namespaces/default")
	status, response, err := c.postToEtcd(ctx, "/v3/kv/range", map[string]any{"key": key, "revision": fmt.Sprint(revision)})
	switch {
	case err != nil:
		return false, err
	case status == http.StatusOK:
		return true, nil
	case strings.Contains(response, compacted):
		return false, nil
	default:
		return false, fmt.Errorf("etcd: range: %d %s", status, response)
	}
}

// postToEtcd sends a request to etcd's JSON gateway.
func (c *Cluster) postToEtcd(ctx context.Context, path string, query any) (int, string, error) {
	body, err := json.Marshal(query)
	if err != nil {
		return 0, "", err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.etcd.url+path, bytes.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}
