//! Protocol version negotiation. Each peer names a range, and both use the newest version in common, so
//! releases interoperate as long as their ranges overlap. A peer ignores unknown fields, so anything that
//! must not be ignored needs a new version.

use crate::error::ProtocolError;
use crate::wire;

/// A version of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Protocol(u32);

/// The inclusive range of protocol versions that a process supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProtocolRange {
    oldest: Protocol,
    newest: Protocol,
}

impl Protocol {
    /// The first version.
    pub const V1: Self = Self(1);

    /// Its number.
    pub const fn number(self) -> u32 {
        self.0
    }
}

impl ProtocolRange {
    /// The versions that this process supports.
    pub const OURS: Self = Self { oldest: Protocol::V1, newest: Protocol::V1 };

    /// Creates a range; `None` unless 1 ≤ `oldest` ≤ `newest`.
    pub const fn new(oldest: u32, newest: u32) -> Option<Self> {
        if 1 <= oldest && oldest <= newest {
            Some(Self { oldest: Protocol(oldest), newest: Protocol(newest) })
        } else {
            None
        }
    }

    /// The newest version that both ranges contain.
    pub fn agree(self, theirs: Self) -> Result<Protocol, ProtocolError> {
        let newest = self.newest.min(theirs.newest);
        if newest < self.oldest.max(theirs.oldest) {
            return Err(ProtocolError::Version { oldest: theirs.oldest.0, newest: theirs.newest.0 });
        }
        Ok(newest)
    }

    /// Validates the version that a peer has chosen from this range.
    pub(crate) fn validate_choice(self, number: u32) -> Result<Protocol, ProtocolError> {
        match Self::new(number, number) {
            Some(theirs) => self.agree(theirs),
            None => Err(ProtocolError::Missing("protocol")),
        }
    }

    /// The `Hello` message for this range.
    pub(crate) fn hello(self) -> wire::Hello {
        wire::Hello { oldest: self.oldest.0, newest: self.newest.0 }
    }
}

impl TryFrom<wire::Hello> for ProtocolRange {
    type Error = ProtocolError;

    fn try_from(hello: wire::Hello) -> Result<Self, ProtocolError> {
        Self::new(hello.oldest, hello.newest).ok_or(ProtocolError::Invalid("hello"))
    }
}

/// Validates the `Hello` of a request whose response is the same in every version.
pub(crate) fn check_hello(hello: Option<wire::Hello>) -> Result<Protocol, ProtocolError> {
    let theirs = hello.ok_or(ProtocolError::Missing("hello"))?;
    ProtocolRange::OURS.agree(theirs.try_into()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(oldest: u32, newest: u32) -> ProtocolRange {
        ProtocolRange::new(oldest, newest).unwrap()
    }

    #[test]
    fn peers_agree_on_the_newest_common_version() {
        for (ours, theirs, agreed) in [
            (range(1, 1), range(1, 1), Ok(1)),
            (range(1, 1), range(1, 3), Ok(1)),
            (range(2, 4), range(1, 3), Ok(3)),
            (range(2, 4), range(4, 9), Ok(4)),
            (range(2, 4), range(1, 1), Err(ProtocolError::Version { oldest: 1, newest: 1 })),
            (range(1, 2), range(3, 4), Err(ProtocolError::Version { oldest: 3, newest: 4 })),
        ] {
            assert_eq!(ours.agree(theirs).map(Protocol::number), agreed, "{ours:?} {theirs:?}");
            assert_eq!(theirs.agree(ours).is_ok(), agreed.is_ok(), "both peers reach the same result");
        }
    }

    #[test]
    fn a_hello_must_name_a_valid_range() {
        for (oldest, newest) in [(0, 0), (0, 1), (2, 1)] {
            let hello = wire::Hello { oldest, newest };
            assert_eq!(ProtocolRange::try_from(hello), Err(ProtocolError::Invalid("hello")));
        }
        assert_eq!(check_hello(None), Err(ProtocolError::Missing("hello")));
        assert_eq!(check_hello(Some(wire::Hello { oldest: 1, newest: 9 })), Ok(Protocol::V1));
        assert!(matches!(
            check_hello(Some(wire::Hello { oldest: 2, newest: 9 })),
            Err(ProtocolError::Version { .. })
        ));
    }

    #[test]
    fn a_version_outside_the_range_is_rejected() {
        assert_eq!(ProtocolRange::OURS.validate_choice(1), Ok(Protocol::V1));
        assert_eq!(ProtocolRange::OURS.validate_choice(0), Err(ProtocolError::Missing("protocol")));
        assert!(matches!(ProtocolRange::OURS.validate_choice(2), Err(ProtocolError::Version { .. })));
    }
}
