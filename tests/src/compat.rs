//! The released names of renamed items. Nothing else in the workspace may use them.

use weir_core::internal::renamed_items;

renamed_items! {
    pub(crate) mod checker in crate::checker {
        type Listing = ObservedList;
        type Recorded = RecordedChange;
        type Seen = ObservedEvent;
        use CheckError as Fault;
    }
    pub(crate) mod model in crate::model { type Wanted = ModelInterest; }
}
