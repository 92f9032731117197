//! This crate as `thalweg::shares` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    type Dying = crate::ArchivingRange;
    type Taker = crate::Acquirer;
    use Answer = crate::ShareResponse;
    use Ask = crate::ShareRequest;
    use Reached = crate::ShareProgress;
    use Verdict = crate::AckType;
}

pub mod partition {
    pub use crate::partition::*;

    thalweg_base::renamed! {
        type Dying = crate::partition::ArchivingRange;
        type Taker = crate::partition::Acquirer;
        use Verdict = crate::partition::AckType;
    }
}

#[doc(hidden)]
#[deprecated = "renamed to `request`"]
pub mod ask {
    pub use crate::request::*;

    thalweg_base::renamed! {
        type Beat = crate::request::ShareHeartbeat;
        type Beaten = crate::request::HeartbeatResult;
        type Place = crate::request::TopicIdPartition;
        use Answer = crate::request::ShareResponse;
        use Ask = crate::request::ShareRequest;
        use JOINS = crate::request::JOIN_EPOCH;
        use LEAVES = crate::request::LEAVE_EPOCH;
        use Reached = crate::request::ShareProgress;
    }
}

mod associated_items {
    use crate::AckType;
    use crate::ArchivingRange;
    use crate::Caller;
    use crate::Effects;
    use crate::ShareGroups;
    use crate::SharePartition;
    use crate::ShareRequest;
    use thalweg_base::Now;
    use uuid::Uuid;

    impl AckType {
        thalweg_base::renamed! {
            const Pass: Self = Gap;
        }
    }

    impl ShareGroups {
        thalweg_base::renamed! {
            fn ask(
                self: &mut Self,
                a: Caller,
                b: u32,
                c: ShareRequest,
                d: &'_ dyn Fn(&str) -> Option<(Uuid, u32)>,
                e: Now,
                f: &mut Effects
            ) = handle;
        }
    }

    impl SharePartition {
        thalweg_base::renamed! {
            fn bury(self: &mut Self, a: i64, b: i64) = finish_archiving;
            fn dying(self: &Self) -> Option<ArchivingRange> = next_archiving;
            fn give_back(self: &mut Self, a: &str) -> bool = release_member;
        }
    }
}
