// Package replicas formats the cells of the tables that compare sharded replicas with an unsharded leader.
package replicas

import (
	"fmt"
	"slices"
)

// Megabytes formats a byte count for each replica. For several it gives the range, and the ratio to the leader's count.
func Megabytes(bytes []float64, leader float64) string {
	low, high := slices.Min(bytes), slices.Max(bytes)
	if len(bytes) == 1 {
		return fmt.Sprintf("%.1f", low/1e6)
	}
	return fmt.Sprintf("%.1f to %.1f (%.2f to %.2f)", low/1e6, high/1e6, low/leader, high/leader)
}
