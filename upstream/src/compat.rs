//! The method names of earlier releases.

use http::HeaderValue;
use weir_daemon::{Lifecycle, reload::ReloadMetrics, tls::TlsError};

use crate::{Affinity, ForwardError, FrontProxyFiles, ReviewResponse, Upstream};

impl Upstream {
    #[doc(hidden)]
    pub fn be_front_proxy(
        &self,
        files: FrontProxyFiles,
        lifecycle: &Lifecycle,
        metrics: &ReloadMetrics,
    ) -> Result<(), TlsError> {
        self.enable_front_proxy(files, lifecycle, metrics)
    }

    #[doc(hidden)]
    pub fn is_away(&self, error: &ForwardError) -> bool {
        self.is_outage(error)
    }

    #[doc(hidden)]
    pub async fn who(
        &self,
        authorization: &HeaderValue,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        self.self_subject_review(authorization, affinity).await
    }
}
