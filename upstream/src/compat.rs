//! The released names of renamed items. Nothing else in the workspace may use them.

use http::HeaderValue;
use weir_core::internal::{renamed_items, renamed_methods};
use weir_daemon::Lifecycle;
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::tls::TlsError;

use crate::{Affinity, ForwardError, FrontProxyFiles, ReviewResponse, Upstream};

renamed_items! {
    pub(crate) mod root in crate {
        type Client = ClientIdentity;
        type ReviewAnswer = ReviewResponse;
        use InvalidRemoteUser as NotCarried;
    }
}

renamed_methods! {
    impl Upstream {
        fn be_front_proxy(&self, files: FrontProxyFiles, lifecycle: &Lifecycle, metrics: &ReloadMetrics)
            -> Result<(), TlsError> = enable_front_proxy;
        fn is_away(&self, error: &ForwardError) -> bool = is_outage;
        async fn who(&self, authorization: &HeaderValue, affinity: Affinity)
            -> Result<ReviewResponse, ForwardError> = self_subject_review;
    }
}
