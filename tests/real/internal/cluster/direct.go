// The budget of direct reads that weir's processes inherit.

package cluster

import "os"

// DirectReadsVariable sets weir's --direct-reads.
const DirectReadsVariable = "WEIR_DIRECT_READS"

// DisableDirectReads makes every consistent read take a proof, in the processes that start from now on. The caller says why
// it cannot use weir's default.
func DisableDirectReads() { os.Setenv(DirectReadsVariable, "0") }
