//! The released names of renamed items. Nothing else in the workspace may use them.

use weir_core::internal::renamed_items;

renamed_items! {
    pub(crate) mod encoded in crate::encoded { type OneWay<T> = MessageCoder; }
    pub(crate) mod feed in crate::feed { use FeedResponse as FeedAnswer; }
    pub(crate) mod root in crate { type Spoken = ProtocolRange; }
    pub(crate) mod read in crate::read {
        use CountResponse as CountAnswer;
        use ListResponse as ListAnswer;
        use LogResponse as LogAnswer;
    }
    pub(crate) mod session in crate::session { use FlushEntry as Said; use UnmirroredReason as Unmirrored; }
}
