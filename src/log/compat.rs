//! This crate as `thalweg::log` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    type Heard = crate::ProducerEvidence;
    type Inquiry = crate::TimestampSampler;
    type ReadAsk = crate::FetchParams;
    type Room = crate::MapCapacity;
    type Witnesses = crate::ClockEvidence;
    use ClockNews = crate::ClockEvent;
    use SetNumber = crate::SetId;
}

pub mod replicated {
    pub use crate::replicated::*;

    thalweg_base::renamed! {
        use SetNumber = crate::SetId;
        use may_pass = crate::replicated::is_retriable;
    }
}

pub mod read {
    pub use crate::read::*;

    thalweg_base::renamed! {
        type ReadAsk = crate::read::FetchParams;
    }
}

pub mod retention_clock {
    pub use crate::retention_clock::*;

    thalweg_base::renamed! {
        type Heard = crate::retention_clock::ProducerEvidence;
        type Inquiry = crate::retention_clock::TimestampSampler;
        type Witnesses = crate::retention_clock::ClockEvidence;
        use ClockNews = crate::retention_clock::ClockEvent;
    }
}

pub mod compaction {
    pub use crate::compaction::*;

    thalweg_base::renamed! {
        type Room = crate::compaction::MapCapacity;
    }
}

#[doc(hidden)]
#[deprecated = "renamed to `describe`"]
pub mod inquiries {
    pub use crate::describe::*;
}

mod associated_items {
    use crate::AckToken;
    use crate::ClockEvent;
    use crate::ClockEvidence;
    use crate::Compactor;
    use crate::LogError;
    use crate::Offset;
    use crate::Partitions;
    use crate::RetentionClock;
    use crate::RetentionTime;
    use crate::Round;
    use crate::TimestampSampler;
    use thalweg_base::Now;
    use thalweg_base::WallMs;
    use thalweg_journal::EntryHead;
    use thalweg_journal::Journal;
    use thalweg_journal::Slice;
    use thalweg_journal::StreamId;

    impl Compactor {
        thalweg_base::renamed! {
            fn look(self: &mut Self, a: &mut Partitions, b: &mut Journal, c: RetentionTime) = poll;
        }
    }

    impl Partitions {
        thalweg_base::renamed! {
            fn align(
                self: &mut Self, a: &mut Journal, b: StreamId, c: (Offset, Offset)
            ) -> Result<(), LogError> = truncate_to_leader;
            fn has_cut(self: &Self, a: &EntryHead) -> bool = was_truncated;
            fn trust_leader(self: &mut Self, a: &Journal, b: StreamId, c: AckToken) = ack_on_leader;
        }

        #[doc(hidden)]
        #[deprecated = "replaced by `producers`"]
        pub fn open_producer_epochs(&self) -> std::collections::BTreeSet<(i64, i16)> {
            let open = self.slots.iter().flatten().flat_map(|partition| {
                let open = partition.transactions.iter().flat_map(|it| &it.open);
                let ids = open.map(|it| it.producer);
                ids.filter_map(|id| Some((id, partition.producers.epoch_of(id)?)))
            });
            open.collect()
        }
    }

    impl RetentionClock {
        thalweg_base::renamed! {
            fn inquiry(self: &Self) -> Option<TimestampSampler> = sampler;
            fn judge(self: &mut Self, a: Now, b: &ClockEvidence) -> Option<ClockEvent> = check;
        }
    }

    impl Round {
        thalweg_base::renamed! {
            fn make_anew(self: &mut Self, a: Vec<Slice>) -> Vec<Slice> = compact;
        }
    }

    impl TimestampSampler {
        thalweg_base::renamed! {
            fn hear(self: &mut Self, a: i64, b: WallMs) = observe;
        }
    }
}
