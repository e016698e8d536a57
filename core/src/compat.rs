//! Released methods that forward to their current names.

use bytes::Bytes;

use crate::interest::Interest;
use crate::mirror::{BookmarkTemplate, SplitObject};
use crate::release::ContentRelease;
use crate::window::WindowBounds;

impl BookmarkTemplate {
    #[doc(hidden)]
    pub fn from_pieces(plain: (Bytes, Bytes), end: (Bytes, Bytes)) -> Self {
        let split = |(head, tail)| SplitObject { head, tail };
        Self::from_parts(split(plain), split(end))
    }

    #[doc(hidden)]
    pub fn plain_pieces(&self) -> (Bytes, Bytes) {
        let SplitObject { head, tail } = self.plain_parts().clone();
        (head, tail)
    }

    #[doc(hidden)]
    pub fn end_pieces(&self) -> (Bytes, Bytes) {
        let SplitObject { head, tail } = self.end_parts().clone();
        (head, tail)
    }
}

impl ContentRelease {
    #[doc(hidden)]
    pub fn is_like(self, other: Self) -> bool {
        self.is_compatible_with(other)
    }
}

impl Interest {
    #[doc(hidden)]
    pub fn looks_at_fields(&self) -> bool {
        self.uses_selectable_fields()
    }
}

impl WindowBounds {
    #[doc(hidden)]
    pub fn of_one_in(shards: usize) -> Self {
        Self::per_shard(shards)
    }
}
