//! The versions, cipher suites and key exchanges that an operator can choose, in the spellings of kube-apiserver's flags.
//!
//! As in Go, a list only allows its values: its order means nothing, and the cipher suites of TLS 1.3 are always on.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::{ALL_KX_GROUPS, cipher_suite, default_provider};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// In the order of preference. AES-128 comes first, as in Go, since it takes 10 rounds instead of 14.
const CIPHER_SUITES: [(&str, &SupportedCipherSuite); 9] = [
    ("TLS_AES_128_GCM_SHA256", &cipher_suite::TLS13_AES_128_GCM_SHA256),
    ("TLS_AES_256_GCM_SHA384", &cipher_suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", &cipher_suite::TLS13_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", &cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", &cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", &cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", &cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        &cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        &cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// The TLS settings of a listener or of a client. The default allows all that weir has.
#[derive(Clone, Debug, Default)]
pub struct TlsSettings {
    /// The oldest version.
    pub min_version: MinVersion,
    /// The cipher suites of TLS 1.2. Empty allows all.
    pub cipher_suites: Vec<CipherSuite>,
    /// The key exchanges. Empty allows all.
    pub groups: Vec<Group>,
}

/// A value of `--tls-min-version`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MinVersion {
    /// `VersionTLS12`.
    #[default]
    Tls12,
    /// `VersionTLS13`.
    Tls13,
}

/// A cipher suite, by its name at IANA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CipherSuite(&'static str);

/// A key exchange, by its number at IANA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group(u16);

/// A value that weir lacks. The message has the values that it has.
#[derive(Debug, thiserror::Error)]
pub enum UnsupportedSetting {
    /// A version.
    #[error("weir has only VersionTLS12 and VersionTLS13")]
    Version,
    /// A cipher suite.
    #[error("weir lacks this cipher suite; remove it. weir has {}", CIPHER_SUITES.map(|(name, _)| name).join(", "))]
    CipherSuite,
    /// A key exchange.
    #[error("weir lacks this key exchange; remove it. weir has the numbers {}", describe_groups())]
    Group,
}

impl TlsSettings {
    /// aws-lc-rs, with only the allowed cipher suites and key exchanges.
    pub fn provider(&self) -> Arc<CryptoProvider> {
        let allows_suite = |(name, suite): &(&'static str, &SupportedCipherSuite)| {
            suite.tls13().is_some()
                || self.cipher_suites.is_empty()
                || self.cipher_suites.contains(&CipherSuite(name))
        };
        let allows_group = |group: &&dyn SupportedKxGroup| {
            self.groups.is_empty() || self.groups.contains(&Group::of(*group))
        };
        Arc::new(CryptoProvider {
            cipher_suites: CIPHER_SUITES.into_iter().filter(allows_suite).map(|(_, suite)| *suite).collect(),
            kx_groups: ALL_KX_GROUPS.iter().copied().filter(allows_group).collect(),
            ..default_provider()
        })
    }

    /// The allowed versions.
    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        match self.min_version {
            MinVersion::Tls12 => vec![&TLS13, &TLS12],
            MinVersion::Tls13 => vec![&TLS13],
        }
    }
}

impl Group {
    fn of(group: &dyn SupportedKxGroup) -> Self {
        Self(group.name().into())
    }
}

fn describe_groups() -> String {
    let groups = ALL_KX_GROUPS.iter().map(|group| format!("{} ({:?})", Group::of(*group), group.name()));
    groups.collect::<Vec<_>>().join(", ")
}

impl FromStr for MinVersion {
    type Err = UnsupportedSetting;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut versions = [Self::Tls12, Self::Tls13].into_iter();
        versions.find(|version| version.to_string() == text.trim()).ok_or(UnsupportedSetting::Version)
    }
}

impl FromStr for CipherSuite {
    type Err = UnsupportedSetting;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        // kube-apiserver also takes the two suites with ChaCha20 without their hash, as hardening guides write them.
        let is_named = |name: &&str| {
            *name == text
                || (text.ends_with("_WITH_CHACHA20_POLY1305") && name.strip_suffix("_SHA256") == Some(text))
        };
        CIPHER_SUITES
            .into_iter()
            .map(|(name, _)| name)
            .find(is_named)
            .map(Self)
            .ok_or(UnsupportedSetting::CipherSuite)
    }
}

impl FromStr for Group {
    type Err = UnsupportedSetting;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_known = |wanted: &Self| ALL_KX_GROUPS.iter().any(|group| Self::of(*group) == *wanted);
        text.trim().parse().ok().map(Self).filter(is_known).ok_or(UnsupportedSetting::Group)
    }
}

impl fmt::Display for MinVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tls12 => "VersionTLS12",
            Self::Tls13 => "VersionTLS13",
        })
    }
}

impl fmt::Display for CipherSuite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_that_of_its_cipher_suite() {
        for (name, suite) in CIPHER_SUITES {
            assert_eq!(format!("{:?}", suite.suite()).replace("TLS13_", "TLS_"), name);
        }
        assert_eq!(CIPHER_SUITES.len(), default_provider().cipher_suites.len());
    }

    #[test]
    fn a_value_that_weir_lacks_is_refused_with_those_that_it_has() {
        let error = "25".parse::<Group>().unwrap_err().to_string();
        assert!(error.contains("4588 (X25519MLKEM768)") && error.contains("24 (secp384r1)"), "{error}");
        assert!(["", "256", "X25519"].iter().all(|text| text.parse::<Group>().is_err()));
        assert!(["VersionTLS11", "1.3"].iter().all(|text| text.parse::<MinVersion>().is_err()));
        let lacking = [
            "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM",
            "TLS_RSA_WITH_AES_128_GCM_SHA256",
        ];
        assert!(lacking.iter().all(|text| text.parse::<CipherSuite>().is_err()));
    }
}
