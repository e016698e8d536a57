//! The reason why a feed has listed again, if an apiserver only closes its own watches for that reason.
//!
//! It is a part of the [`FeedStatus`](crate::feed::FeedStatus), and travels as metadata.

use prost::Message;
use tonic::metadata::{MetadataMap, MetadataValue};
use weir_core::{History, ResourceVersion};

use crate::metadata::{EXPIRY, RELIST};
use crate::wire;

/// A relist that leaves the events before it valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutineRelist {
    /// The apiservers responded with 410, as after their restart.
    Expired {
        /// The history, which goes on.
        history: History,
        /// The revision of the feed's previous list, or zero.
        from: ResourceVersion,
        /// The revision of the new list; the highest possible until that is complete.
        to: ResourceVersion,
        /// The apiservers respond with 410 to a watch from below this revision.
        below: ResourceVersion,
    },
    /// A change of the CustomResourceDefinition has ended this history.
    Redefined(History),
}

impl RoutineRelist {
    /// Adds the relist to a response or an error.
    pub(crate) fn write(self, metadata: &mut MetadataMap) {
        let text = match self {
            Self::Expired { history, from, to, below } => {
                let expiry = wire::Expiry { below: below.get() }.encode_to_vec();
                metadata.insert_bin(EXPIRY, MetadataValue::from_bytes(&expiry));
                format!("expired {history} {from} {to}")
            }
            Self::Redefined(history) => format!("redefined {history}"),
        };
        if let Ok(value) = text.parse() {
            metadata.insert(RELIST, value);
        }
    }

    /// The relist of a response or an error. `None` if it is missing or of an unknown kind.
    pub(crate) fn read(metadata: &MetadataMap) -> Option<Self> {
        let mut words = metadata.get(RELIST)?.to_str().ok()?.split(' ');
        let kind = words.next()?;
        let mut number = || words.next()?.parse().ok();
        let history = History::new(number()?);
        match kind {
            "expired" => Some(Self::Expired {
                history,
                from: ResourceVersion::new(number()?),
                to: ResourceVersion::new(number()?),
                below: read_expiry(metadata)?,
            }),
            "redefined" => Some(Self::Redefined(history)),
            _ => None,
        }
    }
}

fn read_expiry(metadata: &MetadataMap) -> Option<ResourceVersion> {
    let bytes = metadata.get_bin(EXPIRY)?.to_bytes().ok()?;
    Some(ResourceVersion::new(wire::Expiry::decode(bytes).ok()?.below))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relist_is_read_as_written_and_anything_else_is_none() {
        let history = History::new(2);
        let mut metadata = MetadataMap::new();
        assert_eq!(RoutineRelist::read(&metadata), None);
        let [from, to, below] = [0, 9, 7].map(ResourceVersion::new);
        let expired = RoutineRelist::Expired { history, from, to, below };
        for (relist, text) in [(expired, "expired 2 0 9"), (RoutineRelist::Redefined(history), "redefined 2")]
        {
            relist.write(&mut metadata);
            assert_eq!(metadata.get(RELIST).unwrap(), text);
            assert_eq!(RoutineRelist::read(&metadata), Some(relist));
        }
        for text in ["", "expired 2 0", "redefined x", "later 2"] {
            metadata.insert(RELIST, text.parse().unwrap());
            assert_eq!(RoutineRelist::read(&metadata), None, "{text}");
        }
    }
}
