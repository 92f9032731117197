//! This crate as `thalweg::replication` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    type Pulse = crate::JournalSample;
}

pub use self::replicator::{Seat, Wish};

pub mod replicator {
    pub use crate::replicator::*;

    thalweg_base::renamed! {
        use Seat = ShardStorage;
        use Wish = IsrChange;
    }
}

mod associated_items {
    use super::Seat;
    use super::Wish;
    use crate::Frame;
    use crate::Health;
    use crate::Replicator;
    use crate::health::StorageFault;
    use thalweg_base::NodeId;
    use thalweg_base::Now;

    impl Health {
        thalweg_base::renamed! {
            fn ailment(self: &Self) -> Option<StorageFault> = fault;
        }
    }

    impl Replicator {
        thalweg_base::renamed! {
            fn hear(
                self: &mut Self, a: NodeId, b: Frame, c: &mut Seat<'_>, d: Now
            ) -> bool = on_frame;
            fn wishes(self: &mut Self) -> Vec<Wish> = take_isr_changes;
        }
    }
}
