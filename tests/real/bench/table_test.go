// Tests of quantiles and formatting.

package main

import (
	"testing"
	"time"
)

func milliseconds(values ...int) latencies {
	var all latencies
	for _, v := range values {
		all = append(all, time.Duration(v)*time.Millisecond)
	}
	return all
}

func TestQuantileIsNearestRank(t *testing.T) {
	hundred := make([]time.Duration, 100)
	for n := range hundred {
		hundred[n] = time.Duration(100-n) * time.Millisecond
	}
	for _, c := range []struct {
		values latencies
		q      float64
		want   time.Duration
	}{
		{nil, 0.5, 0},
		{milliseconds(7), 0.99, 7 * time.Millisecond},
		{milliseconds(3, 1, 2), 0.5, 2 * time.Millisecond},
		{milliseconds(4, 1, 3, 2), 0.5, 2 * time.Millisecond},
		{hundred, 0.99, 99 * time.Millisecond},
		{hundred, 1, 100 * time.Millisecond},
	} {
		if got := c.values.quantile(c.q); got != c.want {
			t.Errorf("quantile %v of %d = %s, want %s", c.q, c.values, got, c.want)
		}
	}
}

func TestPercentagesStartWithTheLargest(t *testing.T) {
	got := percentages(map[string]int{"revision": 1, "comparison": 6, "catch-up": 1})
	if want := "comparison 75.0 %, catch-up 12.5 %, revision 12.5 %"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestThousandsSeparator(t *testing.T) {
	for n, want := range map[int]string{7: "7", 1_000: "1,000", 100_042: "100,042"} {
		if got := thousands(n); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
