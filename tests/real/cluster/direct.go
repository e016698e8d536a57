// The budget of direct reads that weir's processes inherit.

package cluster

import "os"

// DirectReadsVariable sets weir's --direct-reads.
const DirectReadsVariable = "WEIR_DIRECT_READS"

// Most tests and benchmarks are about mirrors, and assert that consistent reads take proofs.
func init() { os.Setenv(DirectReadsVariable, "0") }

// UseDirectReads gives the processes that start from now on weir's default budget.
func UseDirectReads() { os.Unsetenv(DirectReadsVariable) }
