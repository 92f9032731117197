//! This crate as `thalweg::groups` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    type Holder = crate::TxnProducer;
    use Answer = crate::GroupResponse;
    use Ask = crate::GroupRequest;
}

#[doc(hidden)]
#[deprecated = "renamed to `request`"]
pub mod ask {
    pub use crate::request::*;

    thalweg_base::renamed! {
        type BeatAsk = crate::request::ConsumerHeartbeat;
        type Beaten = crate::request::HeartbeatResult;
        type CommitAsk = crate::request::CommitRequest;
        type Holder = crate::request::TxnProducer;
        type JoinAsk = crate::request::JoinRequest;
        type MemberAsk = crate::request::MemberRef;
        type Place = crate::request::TopicPartition;
        type SyncAsk = crate::request::SyncRequest;
        use Answer = crate::request::GroupResponse;
        use Ask = crate::request::GroupRequest;
    }
}

pub mod streams {
    pub use crate::streams::*;

    thalweg_base::renamed! {
        type StreamsBeat = crate::streams::StreamsHeartbeat;
        type StreamsBeaten = crate::streams::StreamsHeartbeatResult;
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `request`"]
    pub mod ask {
        pub use crate::streams::request::*;

        thalweg_base::renamed! {
            type Share = crate::streams::request::TaskSet;
            type StreamsBeat = crate::streams::request::StreamsHeartbeat;
            type StreamsBeaten = crate::streams::request::StreamsHeartbeatResult;
        }
    }
}

mod associated_items {
    use crate::Caller;
    use crate::Effects;
    use crate::GroupError;
    use crate::GroupRequest;
    use crate::Groups;
    use crate::rebalance_reason::Cause;
    use thalweg_base::Now;

    impl Cause {
        thalweg_base::renamed! {
            const Asked: Self = LeaderRejoined;
            const Changed: Self = SubscriptionChanged;
            const Late: Self = RebalanceTimeout;
            const Protocol: Self = Downgrade;
            const Settings: Self = ConfigChanged;
            const Silent: Self = SessionTimeout;
            const TooMany: Self = TooManyMembers;
            const Topics: Self = TopicsChanged;
        }
    }

    impl GroupError {
        thalweg_base::renamed! {
            const HolderIsAnother: Self = InvalidProducerIdMapping;
            const HolderIsDone: Self = InvalidTxnState;
            const HolderIsOld: Self = InvalidProducerEpoch;
            fn words(self: Self) -> &'static str = message;
        }
    }

    impl Groups {
        thalweg_base::renamed! {
            fn ask(
                self: &mut Self, a: Caller, b: u32, c: GroupRequest, d: Now, e: &mut Effects
            ) = handle;
            fn decide(self: &mut Self, a: u32, b: i64, c: bool) = complete_txn;
        }
    }
}
