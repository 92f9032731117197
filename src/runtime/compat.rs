//! This crate as `thalweg::runtime` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    type Keeper = crate::Prefaulter;
    use Haste = crate::Urgency;
}

pub mod sim {
    pub use crate::sim::*;

    thalweg_base::renamed! {
        type Harm = crate::sim::Corruption;
    }
}

mod associated_items {
    use crate::BlockPool;
    use crate::CloseReason;
    use crate::Machine;
    use crate::Ticket;
    use crate::real::Stopper;
    use crate::sim::Corruption;
    use crate::sim::Net;
    use crate::sim::SimDisk;
    use thalweg_base::ByteCount;

    impl BlockPool {
        thalweg_base::renamed! {
            fn asked_ready(self: &Self) -> ByteCount = prefault_bytes;
        }
    }

    impl CloseReason {
        thalweg_base::renamed! {
            const Asked: Self = Requested;
        }
    }

    impl SimDisk {
        thalweg_base::renamed! {
            fn copy_with_fate(self: &Self, a: u64) -> Self = copy_with_crash_seed;
            fn harms(self: &Self) -> &[Corruption] = corruptions;
            fn is_harmed(self: &Self) -> bool = is_corrupted;
            fn under_way(self: &Self) -> Vec<Ticket> = in_flight;
        }
    }

    impl Stopper {
        thalweg_base::renamed! {
            fn await_asked(self: &Self) = await_request;
            fn is_asked(self: &Self) -> bool = is_requested;
        }
    }

    impl<M: Machine> Net<M> {
        thalweg_base::renamed! {
            fn mend(self: &mut Self, a: usize, b: usize) = heal_link;
        }
    }
}
