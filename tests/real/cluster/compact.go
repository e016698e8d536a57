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
	status, answer, err := c.askEtcd(ctx, "/v3/kv/compaction", map[string]any{"revision": fmt.Sprint(before), "physical": true})
	if err == nil && status != http.StatusOK && !strings.Contains(answer, compacted) {
		err = fmt.Errorf("etcd: compaction: %d %s", status, answer)
	}
	return err
}

// compacted is part of etcd's error message for a compacted revision.
const compacted = "has been compacted"

// Has reports whether etcd can still serve a read at the revision.
func (c *Cluster) Has(ctx context.Context, revision uint64) (bool, error) {
	key := []byte("/registry/namespaces/default")
	status, answer, err := c.askEtcd(ctx, "/v3/kv/range", map[string]any{"key": key, "revision": fmt.Sprint(revision)})
	switch {
	case err != nil:
		return false, err
	case status == http.StatusOK:
		return true, nil
	case strings.Contains(answer, compacted):
		return false, nil
	default:
		return false, fmt.Errorf("etcd: range: %d %s", status, answer)
	}
}

// askEtcd sends a request to etcd's JSON gateway.
func (c *Cluster) askEtcd(ctx context.Context, path string, question any) (int, string, error) {
	body, err := json.Marshal(question)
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
	answer, err := io.ReadAll(response.Body)
	return response.StatusCode, string(answer), err
}
