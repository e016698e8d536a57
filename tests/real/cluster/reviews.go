// The time for which weir's processes wait for an access review.

package cluster

import "os"

const (
	// ReviewWaitVariable sets the time after which weir passes a read through if its review is still under way.
	ReviewWaitVariable = "WEIR_REVIEW_WAIT"
	// LongReviewWait is the setting of AllowSlowReviews, for a process that does not inherit the test's environment.
	LongReviewWait = ReviewWaitVariable + "=" + longReviewWait

	// longReviewWait is below the 10 s after which a review fails.
	longReviewWait = "9s"
)

// AllowSlowReviews is for tests that assert who answers: on a busy machine, a review can take more than weir's default of 1 s.
// It applies to the processes that start from now on. Tests that make reviews slow, such as twin, keep the default.
func AllowSlowReviews() { os.Setenv(ReviewWaitVariable, longReviewWait) }
