//! A position in upstream's change log. ResourceVersions are comparable only within one history: after etcd
//! is restored from a backup, the same number can refer to a different change.

use std::fmt;
use std::str::FromStr;

/// A resourceVersion: a 64-bit decimal number from a sequence that all resources of one upstream share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourceVersion(u64);

/// The text is not an unsigned 64-bit decimal number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid resourceVersion")]
pub struct NotAResourceVersion;

impl ResourceVersion {
    /// The lowest value, which means "any state" in the API. No object has it.
    pub const ZERO: Self = Self(0);
    /// The highest possible value.
    pub const MAX: Self = Self(u64::MAX);

    /// Wraps a number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The numeric value.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The lowest resourceVersion that an event after `self` can have. Saturates at the maximum.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The resourceVersion before this one. Saturates at 0.
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// Whether this is 0, which means "any state" in the API.
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for ResourceVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for ResourceVersion {
    type Err = NotAResourceVersion;

    /// Accepts only ASCII digits: no sign, space or underscore.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
            return Err(NotAResourceVersion);
        }
        text.parse().map(Self).map_err(|_| NotAResourceVersion)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_digits_only() {
        assert_eq!("00".parse(), Ok(ResourceVersion::ZERO));
        assert_eq!("18446744073709551615".parse(), Ok(ResourceVersion::MAX));
        for bad in ["", "-1", "+1", " 1", "1 ", "1_0", "0x1", "18446744073709551616", "abc"] {
            assert_eq!(bad.parse::<ResourceVersion>(), Err(NotAResourceVersion), "{bad:?}");
        }
    }
}
