// Scraping Prometheus metrics.

package cluster

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// Metrics is one scrape of a process, keyed by series name including labels.
type Metrics map[string]float64

// Sum adds up all series of a metric, regardless of labels.
func (m Metrics) Sum(name string) float64 {
	sum := 0.0
	for series, value := range m {
		if bare, _, _ := strings.Cut(series, "{"); bare == name {
			sum += value
		}
	}
	return sum
}

// Has reports whether the metric has any series.
func (m Metrics) Has(name string) bool {
	for series := range m {
		if bare, _, _ := strings.Cut(series, "{"); bare == name {
			return true
		}
	}
	return false
}

// ScrapeMetrics reads the /metrics of a server that wants TLS and a token.
func ScrapeMetrics(ctx context.Context, scraper *client.Client) (Metrics, error) {
	response, err := scraper.Write(ctx, http.MethodGet, "/metrics", nil)
	if err != nil {
		return nil, err
	}
	return parseMetrics(bytes.NewReader(response.Body))
}

// parseMetrics parses the Prometheus text format, dropping timestamps and exemplars.
func parseMetrics(text io.Reader) (Metrics, error) {
	m := Metrics{}
	lines := bufio.NewScanner(text)
	for lines.Scan() {
		line, _, _ := strings.Cut(strings.TrimSpace(lines.Text()), " # ") // drop the exemplar
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		end := strings.LastIndex(line, "}") + 1
		if end == 0 {
			end = strings.IndexByte(line, ' ')
		}
		if end <= 0 {
			return nil, fmt.Errorf("malformed metric %q", line)
		}
		fields := strings.Fields(line[end:])
		if len(fields) == 0 {
			return nil, fmt.Errorf("metric without a value %q", line)
		}
		value, err := strconv.ParseFloat(fields[0], 64)
		if err != nil {
			return nil, fmt.Errorf("metric %q: %w", line, err)
		}
		m[line[:end]] = value
	}
	return m, lines.Err()
}

// Admin is the address of a process's admin port.
type Admin string

// MetricsPage returns /metrics as curl gets it.
func (a Admin) MetricsPage(ctx context.Context) ([]byte, error) {
	status, body, err := adminGet(ctx, string(a), "/metrics")
	if err != nil {
		return nil, err
	}
	if status != http.StatusOK {
		return nil, fmt.Errorf("/metrics: %d", status)
	}
	return body, nil
}

// Metrics scrapes the process.
func (a Admin) Metrics(ctx context.Context) (Metrics, error) { return readMetrics(ctx, string(a)) }

// readMetrics scrapes an admin endpoint.
func readMetrics(ctx context.Context, admin string) (Metrics, error) {
	page, err := Admin(admin).MetricsPage(ctx)
	if err != nil {
		return nil, err
	}
	return parseMetrics(bytes.NewReader(page))
}

var adminClient = &http.Client{Timeout: wait.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}

// adminGet sends a GET request to an admin endpoint.
func adminGet(ctx context.Context, admin, path string) (int, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+admin+path, nil)
	if err != nil {
		return 0, nil, err
	}
	response, err := adminClient.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response.StatusCode, body, err
}
