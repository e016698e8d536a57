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

// measure runs a phase. With CLUSTER_SCRAPES, it also saves the apiserver's metrics from before and after the metered interval, and
// the phase's costs. A file that cannot be saved fails the benchmark at its end.
func (t *clusterTurn) measure(ctx context.Context, phase string, load func() error) (*kubemark.Measurement, error) {
	if t.plan.scrapes == "" {
		return t.cluster.Measure(load)
	}
	errBefore := t.saveScrape(ctx, phase, "before")
	m, err := t.cluster.Measure(load)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(errBefore, t.saveScrape(ctx, phase, "after"), t.saveCosts(phase, m)); err != nil {
		t.fail(fmt.Errorf("%s: CLUSTER_SCRAPES: %w", phase, err))
	}
	return m, nil
}

func (t *clusterTurn) saveScrape(ctx context.Context, phase, moment string) error {
	text, err := t.cluster.Admin.CoreV1().RESTClient().Get().AbsPath("/metrics").SetHeader("Accept", "text/plain").DoRaw(ctx)
	if err != nil {
		return fmt.Errorf("read /metrics: %w", err)
	}
	var compressed bytes.Buffer
	writer := gzip.NewWriter(&compressed)
	_, err = writer.Write(text)
	if err := errors.Join(err, writer.Close()); err != nil {
		return err
	}
	name := fmt.Sprintf("%d-%s-%s-%s.gz", t.size, phase, t.side.name, moment)
	return os.WriteFile(filepath.Join(t.plan.scrapes, name), compressed.Bytes(), 0o644)
}

// saveCosts appends the size, the phase, the side, the seconds, and the CPU seconds of the apiserver and of weir.
func (t *clusterTurn) saveCosts(phase string, m *kubemark.Measurement) error {
	file, err := os.OpenFile(filepath.Join(t.plan.scrapes, "costs.tsv"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, "%d\t%s\t%s\t%.3f\t%.3f\t%.3f\n",
		t.size, phase, t.side.name, m.Elapsed.Seconds(), m.CPU[kubemark.APIServer].Seconds(), m.CPU[kubemark.Weir].Seconds())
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
