// The scrapes of the cluster subcommand, with which the forecast of `weir advise` can be compared with the measured saving.

package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"weir.dev/tests/real/internal/kubemark"
)

// scrapedRow names the files and the line of costs of one measurement.
type scrapedRow struct {
	// size is the number of nodes or agents.
	size       int
	load, side string
}

// scraper saves to the directory of CLUSTER_SCRAPES, or nothing if that is "".
type scraper struct {
	cluster   *kubemark.Cluster
	directory string
}

// measure runs a load, and saves its costs and the apiserver's metrics from before and after the metered interval.
func (s scraper) measure(ctx context.Context, row scrapedRow, load func() error) (*kubemark.Measurement, error) {
	if s.directory == "" {
		return s.cluster.Measure(load)
	}
	errBefore := s.saveScrape(ctx, row, "before")
	m, err := s.cluster.Measure(load)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(errBefore, s.saveScrape(ctx, row, "after"), s.saveCosts(row, m)); err != nil {
		return nil, fmt.Errorf("CLUSTER_SCRAPES: %w", err)
	}
	return m, nil
}

func (t *clusterTurn) measure(ctx context.Context, phase string, load func() error) (*kubemark.Measurement, error) {
	return scraper{t.cluster, t.plan.scrapes}.measure(ctx, scrapedRow{t.size, phase, t.side.name}, load)
}

func (s scraper) saveScrape(ctx context.Context, row scrapedRow, moment string) error {
	text, err := s.cluster.Admin.CoreV1().RESTClient().Get().AbsPath("/metrics").SetHeader("Accept", "text/plain").DoRaw(ctx)
	if err != nil {
		return fmt.Errorf("read /metrics: %w", err)
	}
	var compressed bytes.Buffer
	writer := gzip.NewWriter(&compressed)
	_, err = writer.Write(text)
	if err := errors.Join(err, writer.Close()); err != nil {
		return err
	}
	name := fmt.Sprintf("%d-%s-%s-%s.gz", row.size, row.load, row.side, moment)
	return os.WriteFile(filepath.Join(s.directory, name), compressed.Bytes(), 0o644)
}

// saveCosts appends the size, the load, the side, the seconds, and the CPU seconds of the apiserver and of weir.
func (s scraper) saveCosts(row scrapedRow, m *kubemark.Measurement) error {
	file, err := os.OpenFile(filepath.Join(s.directory, "costs.tsv"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, "%d\t%s\t%s\t%.3f\t%.3f\t%.3f\n",
		row.size, row.load, row.side, m.Elapsed.Seconds(), m.CPU[kubemark.APIServer].Seconds(), m.CPU[kubemark.Weir].Seconds())
	return errors.Join(err, file.Close())
}

// scrapeSlices measures one round of changed slices at about the rate of the rollout.
func (t *clusterTurn) scrapeSlices(ctx context.Context) error {
	_, err := t.measure(ctx, slicesPhase, func() error {
		_, err := t.changeSlices(ctx, t.sliceRound(sliceIntervals[0]))
		return err
	})
	return err
}
