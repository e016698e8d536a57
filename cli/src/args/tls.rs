//! TLS and connection options of the client listener.

use std::path::PathBuf;

use clap::Args;
use http::HeaderName;
use weir_daemon::clients::{ClientTls, ListenerCertificate};
use weir_daemon::tls::{CipherSuite, Group, MinVersion, TlsError, TlsSettings};
use weir_proxy::ConnectionLimits;
use weir_upstream::{FrontProxyFiles, RequestHeaders};

use crate::args::heading;

/// Percentage of the open-file limit available to client connections. The rest is for upstream.
const CLIENT_FILES_PERCENT: u64 = 75;

/// Options of the client listener other than its address.
#[derive(Clone, Debug, Args)]
pub(crate) struct TlsArguments {
    /// PEM file with the serving certificate and its chain, reloaded when it changes. Without it or
    /// --tls-self-signed, weir listens on loopback only.
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    #[arg(help_heading = heading::LISTENER)]
    tls_cert_file: Option<PathBuf>,
    /// PEM file with the private key of --tls-cert-file.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    #[arg(help_heading = heading::LISTENER)]
    tls_private_key_file: Option<PathBuf>,
    /// Generate a serving certificate for localhost and these names at each start, and allow any --listen
    /// address. --write-kubeconfig writes its CA.
    #[arg(long, value_name = "NAME,…", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    #[arg(default_missing_value = "", conflicts_with = "tls_cert_file")]
    #[arg(help_heading = heading::LISTENER)]
    tls_self_signed: Option<Vec<String>>,
    /// Oldest version of TLS that clients may use: VersionTLS12 or VersionTLS13.
    #[arg(long, value_name = "VERSION", default_value_t, help_heading = heading::LISTENER)]
    tls_min_version: MinVersion,
    /// Cipher suites that clients may use with TLS 1.2, named as for the apiserver. Defaults to all that weir has.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', help_heading = heading::LISTENER)]
    tls_cipher_suites: Vec<CipherSuite>,
    /// Key exchanges that clients may use, by number as for the apiserver: 23,24 are P-256 and P-384. Defaults to all that
    /// weir has.
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',', help_heading = heading::LISTENER)]
    tls_curve_preferences: Vec<Group>,
    /// PEM file with the CAs of client certificates, equal to the apiserver's --client-ca-file and reloaded
    /// when it changes. Requires --proxy-client-cert-file.
    #[arg(long, value_name = "FILE", requires_all = ["proxy_client_cert_file", "proxy_client_key_file"])]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    pub(crate) client_ca_file: Option<PathBuf>,
    /// PEM file with weir's front-proxy certificate. It must match the apiserver's
    /// --requestheader-client-ca-file and --requestheader-allowed-names.
    #[arg(long, value_name = "FILE", requires_all = ["proxy_client_key_file", "client_ca_file"])]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    proxy_client_cert_file: Option<PathBuf>,
    /// PEM file with the private key of --proxy-client-cert-file. Its holder can act as any user.
    #[arg(long, value_name = "FILE", requires_all = ["proxy_client_cert_file", "client_ca_file"])]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    proxy_client_key_file: Option<PathBuf>,
    /// Headers from which the apiserver reads the user name of a front-proxy request.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = "X-Remote-User")]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    requestheader_username_headers: Vec<HeaderName>,
    /// Headers from which the apiserver reads the user's groups.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = "X-Remote-Group")]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    requestheader_group_headers: Vec<HeaderName>,
    /// Headers from which the apiserver reads the user's uid.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = "X-Remote-Uid")]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    requestheader_uid_headers: Vec<HeaderName>,
    /// Prefixes of the headers from which the apiserver reads the user's extra attributes.
    #[arg(long, value_name = "PREFIX,…", value_delimiter = ',', default_value = "X-Remote-Extra-")]
    #[arg(help_heading = heading::CLIENT_CERTIFICATES)]
    requestheader_extra_headers_prefix: Vec<HeaderName>,
    /// Maximum number of client connections; further ones wait. Defaults to 65,536, and is capped at three
    /// quarters of the open-file limit.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(help_heading = heading::FLOW_CONTROL)]
    max_connections: Option<u32>,
}

impl TlsArguments {
    pub(crate) fn front_proxy(&self) -> Option<FrontProxyFiles> {
        let (certificate, key) =
            self.proxy_client_cert_file.clone().zip(self.proxy_client_key_file.clone())?;
        let headers = RequestHeaders {
            user: self.requestheader_username_headers.clone(),
            group: self.requestheader_group_headers.clone(),
            uid: self.requestheader_uid_headers.clone(),
            extra_prefix: self.requestheader_extra_headers_prefix.clone(),
        };
        Some(FrontProxyFiles { certificate, key, headers })
    }

    /// The certificates and keys that weir reads.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let listener = [&self.tls_cert_file, &self.tls_private_key_file, &self.client_ca_file];
        listener.into_iter().chain([&self.proxy_client_cert_file, &self.proxy_client_key_file]).flatten()
    }

    /// Connection limits.
    pub(crate) fn connection_limits(&self) -> ConnectionLimits {
        let limits = ConnectionLimits::default();
        let requested = self.max_connections.map_or(limits.connections, |requested| requested as usize);
        // The limit was raised at startup, so this call only reads it.
        let files = weir_daemon::limits::raise_open_files().ok().flatten();
        let available = files.map(|files| usize::try_from(files / 100 * CLIENT_FILES_PERCENT));
        let available = available.and_then(Result::ok).unwrap_or(usize::MAX).max(1);
        ConnectionLimits { connections: requested.min(available), ..limits }
    }

    /// These options as arguments for a child process.
    pub(crate) fn child_arguments(&self) -> Vec<String> {
        let Self { tls_self_signed, max_connections, .. } = self;
        let files = [
            ("--tls-cert-file", &self.tls_cert_file),
            ("--tls-private-key-file", &self.tls_private_key_file),
            ("--client-ca-file", &self.client_ca_file),
            ("--proxy-client-cert-file", &self.proxy_client_cert_file),
            ("--proxy-client-key-file", &self.proxy_client_key_file),
        ];
        let names = [
            ("username-headers", &self.requestheader_username_headers),
            ("group-headers", &self.requestheader_group_headers),
            ("uid-headers", &self.requestheader_uid_headers),
            ("extra-headers-prefix", &self.requestheader_extra_headers_prefix),
        ];
        let header_flag = |(option, names): (&str, &Vec<HeaderName>)| {
            let names: Vec<&str> = names.iter().map(HeaderName::as_str).collect();
            format!("--requestheader-{option}={}", names.join(","))
        };
        let mut arguments: Vec<String> = names.into_iter().map(header_flag).collect();
        for (name, file) in files {
            arguments.extend(file.iter().flat_map(|file| [name.to_owned(), file.display().to_string()]));
        }
        arguments
            .extend(tls_self_signed.iter().map(|names| format!("--tls-self-signed={}", names.join(","))));
        arguments.push(format!("--tls-min-version={}", self.tls_min_version));
        arguments.extend(self.tls_cipher_suites.iter().map(|suite| format!("--tls-cipher-suites={suite}")));
        arguments.extend(
            self.tls_curve_preferences.iter().map(|group| format!("--tls-curve-preferences={group}")),
        );
        arguments.extend(max_connections.iter().map(|max| format!("--max-connections={max}")));
        arguments
    }

    /// Loads the TLS configuration of a listener with the serving certificate.
    pub(crate) fn load(&self, client_ca: Option<PathBuf>) -> Result<ClientTls, TlsError> {
        let settings = TlsSettings {
            min_version: self.tls_min_version,
            cipher_suites: self.tls_cipher_suites.clone(),
            groups: self.tls_curve_preferences.clone(),
        };
        ClientTls::with_settings(self.certificate(), client_ca, settings)
    }

    pub(crate) fn certificate(&self) -> ListenerCertificate {
        match (&self.tls_cert_file, &self.tls_private_key_file, &self.tls_self_signed) {
            (Some(certificate), Some(key), _) => {
                ListenerCertificate::Files { certificate: certificate.clone(), key: key.clone() }
            }
            (_, _, Some(names)) => {
                let names = names.iter().filter(|name| !name.is_empty()).cloned();
                ListenerCertificate::SelfSigned { names: names.collect() }
            }
            _ => ListenerCertificate::Loopback,
        }
    }
}
