//! Checks the certificates that need no apiserver: whether they load, their validity periods and their names.

use std::path::Path;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use rustls_pki_types::{CertificateDer, ServerName};
use weir_daemon::clients::ListenerCertificate;
use weir_daemon::listener::ListenError;
use weir_daemon::tls::{host_names, is_valid_for};
use weir_peer::{Caller, PeerFiles, PeerTls};

use super::ProcessRole;
use super::report::{Check, causes};
use crate::args::listen::ListenArguments;
use crate::args::tls::TlsArguments;
use crate::error::CliError;
pub(super) use crate::report::validity::parse;
use crate::report::validity::{Validity, unix_time};

/// A certificate gets a warning in the last fifth of its validity, but for no longer than this. Issuers of
/// short-lived certificates renew them before that fifth. The chart's alert has the same rule.
const MAX_WARNING_PERIOD: Duration = Duration::from_secs(30 * 86_400);

/// The certificates of a process.
pub(super) struct Files<'a> {
    /// weir's client certificate for upstream.
    pub(super) own: Option<CertificateDer<'static>>,
    /// The CAs that verify upstream, in PEM.
    pub(super) upstream_ca: Vec<u8>,
    pub(super) tls: &'a TlsArguments,
    pub(super) peers: Option<PeerFiles>,
    pub(super) server_names: &'a [ServerName<'static>],
}

impl Files<'_> {
    /// A file that cannot be read has no check here, since loading it has failed already.
    pub(super) fn check(&self) -> Vec<Check> {
        let now = SystemTime::now();
        let serving = match self.tls.certificate() {
            ListenerCertificate::Files { certificate, .. } => read(&certificate),
            ListenerCertificate::SelfSigned { .. } | ListenerCertificate::Loopback => Vec::new(),
        };
        let front_proxy = self.tls.front_proxy().map_or_default(|files| read(&files.certificate));
        let client_cas = self.tls.client_ca_file.as_deref().map_or_default(read);
        let peer = self.peers.as_ref().map_or_default(|files| read(&files.certificate));
        let peer_cas = self.peers.as_ref().map_or_default(|files| read(&files.ca));
        let periods = [
            ("weir's client certificate", Validity::of_chain(self.own.as_slice(), now)),
            ("the apiserver's CA", Validity::of_bundle(&parse(&self.upstream_ca), now)),
            ("--tls-cert-file", Validity::of_chain(&serving, now)),
            ("--client-ca-file", Validity::of_bundle(&client_cas, now)),
            ("--proxy-client-cert-file", Validity::of_chain(&front_proxy, now)),
            ("--peer-cert", Validity::of_chain(&peer, now)),
            ("--peer-ca", Validity::of_bundle(&peer_cas, now)),
        ];
        let checks =
            periods.into_iter().filter_map(|(subject, period)| Some(check_period(period?, subject, now)));
        checks.chain(serving.first().map(|leaf| check_names(leaf, self.server_names))).collect()
    }
}

/// Loads the listener's TLS configuration as `weir serve` does.
pub(super) fn check_listener(listen: &ListenArguments) -> Check {
    let certificate = listen.tls.certificate();
    let is_loopback = listen.listen.ip().to_canonical().is_loopback();
    let result = match certificate {
        ListenerCertificate::Loopback if !is_loopback => {
            Err(CliError::usage("--listen", ListenError::NotLoopback(listen.listen)))
        }
        _ => listen.tls.load(listen.tls.client_ca_file.clone()).map_err(|error| {
            CliError::usage("--tls-cert-file, --tls-private-key-file, --client-ca-file", error)
        }),
    };
    let check = Check::new("the listener has a usable certificate");
    match result {
        Ok(_) => check,
        Err(error) => check.fail("the listener has no usable certificate", causes(&error)),
    }
}

/// The warning for a shard node or proxy without peer certificates. It is no failure, since the doctor is also run with
/// `--role` alone, for the permissions.
pub(super) fn missing_peer_files() -> Check {
    Check::new("there are peer certificates")
        .warn("there are no peer certificates", "weir shard and weir proxy do not start without them")
        .with_remedy("create them with `weir certs`, and pass --peer-ca, --peer-cert and --peer-key")
}

/// Loads the peer files, whose certificate must be for `role`.
pub(super) fn check_peer_role(files: PeerFiles, role: ProcessRole) -> Check {
    let description = "the peer certificate fits the role";
    let caller = match PeerTls::from_files(files) {
        Ok(tls) => tls.role(),
        Err(error) => {
            let error = CliError::usage("--peer-ca, --peer-cert, --peer-key", error);
            return Check::new(description).fail("the peer certificate cannot be loaded", error);
        }
    };
    let check = Check::new(description);
    let detail = format!("it is for {caller}");
    match (role, caller) {
        (ProcessRole::Proxy, Caller::Proxy) | (ProcessRole::Shard, Caller::Shard { .. }) => {
            check.found(detail)
        }
        _ => check
            .fail("the peer certificate does not fit the role", detail)
            .with_remedy("correct --peer-cert or --role"),
    }
}

/// The certificates in a PEM file; none if it cannot be read.
pub(super) fn read(path: &Path) -> Vec<CertificateDer<'static>> {
    parse(&weir_daemon::text::read_pem(path).unwrap_or_default())
}

fn check_names(leaf: &CertificateDer<'_>, wanted: &[ServerName<'static>]) -> Check {
    let check = Check::new("--tls-cert-file has the names that clients use");
    let problem = "--tls-cert-file lacks the names that clients use";
    let names = host_names(leaf);
    if names.is_empty() {
        let detail = "it has no subject alternative name, and clients ignore the common name";
        return check.fail(problem, detail).with_remedy("issue it with weir's DNS names and addresses");
    }
    let found = format!("its names are {}", names.join(", "));
    let missing = wanted.iter().filter(|name| !is_valid_for(leaf, name));
    let missing: Vec<_> = missing.map(ServerName::to_str).collect();
    if missing.is_empty() {
        return check.found(found);
    }
    let detail = format!("it is not valid for {}; {found}", missing.join(", "));
    check.fail(problem, detail).with_remedy("issue it with those as subject alternative names")
}

pub(super) fn check_period(period: Validity, subject: &str, now: SystemTime) -> Check {
    let Validity { not_before, not_after } = period;
    let now = unix_time(now);
    let check = Check::new(format!("{subject} is within its validity period"));
    if now < not_before {
        let detail = format!("it is not valid before {}", date(not_before));
        return check
            .fail(format!("{subject} is not valid yet"), detail)
            .with_remedy("check the clocks of this host and the issuer");
    }
    let Some(left) = not_after.checked_sub(now) else {
        return check
            .fail(format!("{subject} has expired"), format!("it expired at {}", date(not_after)))
            .with_remedy("renew it");
    };
    let detail = format!("it expires at {}", date(not_after));
    match left < MAX_WARNING_PERIOD.as_secs().min(period.lifetime() / 5) {
        true => check.warn(format!("{subject} expires soon"), detail).with_remedy("renew it"),
        false => check.found(detail),
    }
}

/// A certificate without an end has the last second of 9999, which is beyond a [`Timestamp`].
fn date(unix_time: u64) -> String {
    Timestamp::from_second(unix_time.cast_signed())
        .map_or_else(|_| "the end of 9999".to_owned(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;
    use crate::commands::doctor::report::Outcome;
    use crate::saved_text::windows_forms;

    fn certificate(names: &[&str], [from, until]: [i32; 2]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().copied().map(str::to_owned).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    fn at(day: &str) -> SystemTime {
        format!("{day}T00:00:00Z").parse::<Timestamp>().unwrap().try_into().unwrap()
    }

    #[test]
    fn a_certificate_gets_a_warning_shortly_before_its_end() {
        let year = Validity::of_chain(&[certificate(&[], [2030, 2031])], at("2030-01-01")).unwrap();
        let days = ["2029-12-31", "2030-11-30", "2030-12-03", "2031-01-02"];
        let expected = [Outcome::Error, Outcome::Success, Outcome::Warning, Outcome::Error];
        assert_eq!(days.map(|day| check_period(year, "it", at(day)).result), expected);
        assert!(
            check_period(year, "it", at("2031-01-02"))
                .to_string()
                .contains("expired at 2031-01-01T00:00:00Z")
        );
        let ten_days =
            Validity { not_before: unix_time(at("2030-01-01")), not_after: unix_time(at("2030-01-11")) };
        let outcomes = ["2030-01-08", "2030-01-10"].map(|day| check_period(ten_days, "it", at(day)).result);
        assert_eq!(outcomes, [Outcome::Success, Outcome::Warning]);
    }

    #[test]
    fn a_chain_needs_every_certificate_and_a_bundle_warns_of_its_next_ca() {
        use Outcome::{Error, Success, Warning};
        let both = [certificate(&[], [2024, 2040]), certificate(&[], [2020, 2025])];
        for (day, expected) in [
            ("2023-01-01", [Error, Success]),
            ("2024-12-20", [Warning, Warning]),
            ("2030-01-01", [Error, Success]),
            ("2041-01-01", [Error, Error]),
        ] {
            let periods = [Validity::of_chain(&both, at(day)), Validity::of_bundle(&both, at(day))];
            assert_eq!(
                periods.map(|period| check_period(period.unwrap(), "it", at(day)).result),
                expected,
                "{day}"
            );
        }
    }

    #[test]
    fn the_serving_certificate_needs_every_server_name() {
        let check = |names: &[&str], wanted: &[&'static str]| {
            let wanted: Vec<_> = wanted.iter().map(|name| ServerName::try_from(*name).unwrap()).collect();
            check_names(&certificate(names, [2020, 2040]), &wanted)
        };
        let names = ["*.weir.svc", "10.0.0.1"];
        assert_eq!(check(&names, &["weir.weir.svc", "10.0.0.1"]).result, Outcome::Success);
        let missing = check(&names, &["weir.weir.svc", "weir", "10.0.0.2"]);
        assert!(
            missing.result == Outcome::Error && missing.to_string().contains("not valid for weir, 10.0.0.2;")
        );
        assert_eq!(check(&[], &[]).result, Outcome::Error);
    }

    #[test]
    fn a_certificate_file_may_come_from_windows() {
        let chain = [certificate(&[], [2030, 2031])];
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in windows_forms(&weir_daemon::tls::to_pem(&chain)) {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read(file.path()), chain);
        }
    }
}
