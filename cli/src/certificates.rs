//! The certificates and CAs that a process uses, for its gauges of expiry and its status report.
//!
//! Each is read from its owner at the time of the question, so the dates follow reloads, and ignore rejected files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use rustls_pki_types::CertificateDer;
use weir_daemon::clients::ClientTls;
use weir_peer::PeerTls;
use weir_upstream::Upstream;

use crate::report::text::Text;
use crate::report::validity::{self, Validity};

/// Returns `None` while there is no such certificate.
type Source = Box<dyn Fn(SystemTime) -> Option<Validity> + Send>;

/// The sources, by the value of the label `certificate`. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Certificates(Arc<Mutex<BTreeMap<&'static str, Source>>>);

impl Certificates {
    pub(crate) fn add_listener(&self, tls: &ClientTls) {
        self.add_chain("serving", tls.clone(), ClientTls::serving_chain);
        self.add_bundle("client-ca", tls.clone(), ClientTls::client_ca_pem);
    }

    pub(crate) fn add_peers(&self, tls: &PeerTls) {
        self.add_chain("peer", tls.clone(), |tls| validity::parse(&tls.certificate_pem()));
        self.add_bundle("peer-ca", tls.clone(), PeerTls::ca_pem);
    }

    pub(crate) fn add_upstream(&self, upstream: &Upstream) {
        self.add_chain("upstream-client", upstream.clone(), Upstream::configured_client_chain);
        self.add_bundle("upstream-ca", upstream.clone(), Upstream::ca_pem);
        self.add_chain("front-proxy", upstream.clone(), Upstream::front_proxy_chain);
    }

    pub(crate) fn add_audit_webhook(&self, server: &Upstream) {
        self.add_chain("audit-webhook-client", server.clone(), Upstream::configured_client_chain);
        self.add_bundle("audit-webhook-ca", server.clone(), Upstream::ca_pem);
    }

    pub(crate) fn add_chain<T: Send + 'static>(
        &self,
        name: &'static str,
        owner: T,
        chain: fn(&T) -> Vec<CertificateDer<'static>>,
    ) {
        self.0.lock().insert(name, Box::new(move |now| Validity::of_chain(&chain(&owner), now)));
    }

    /// `pem` runs on a thread that may block.
    pub(crate) fn add_bundle<T: Send + 'static>(&self, name: &'static str, owner: T, pem: fn(&T) -> Vec<u8>) {
        self.0
            .lock()
            .insert(name, Box::new(move |now| Validity::of_bundle(&validity::parse(&pem(&owner)), now)));
    }

    pub(crate) fn periods(&self) -> BTreeMap<Text, Validity> {
        let now = SystemTime::now();
        self.0.lock().iter().filter_map(|(&name, source)| Some((name.into(), source(now)?))).collect()
    }
}

impl Collector for Certificates {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let periods = self.periods();
        let mut gauge = |name, help, value: fn(Validity) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            periods.iter().try_for_each(|(certificate, period)| {
                family
                    .encode_family(&[("certificate", certificate.as_str())])?
                    .encode_gauge(&value(*period).cast_signed())
            })
        };
        let help = "Unix time at which a certificate or CA in use expires";
        gauge("certificate_expiration_timestamp_seconds", help, |period| period.not_after)?;
        gauge(
            "certificate_lifetime_seconds",
            "Length of the validity period of a certificate or CA in use",
            Validity::lifetime,
        )
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates")
    }
}
