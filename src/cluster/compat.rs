//! This crate as `thalweg::cluster` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;
pub use levels::*;

thalweg_base::renamed! {
    type Letter = crate::QuorumMessage;
    type NodeFacts = crate::Registration;
    type PartitionPlace = crate::PartitionLocation;
    use Belonging = crate::MetadataOwner;
    use ENDS_LEVEL = self::END_OFFSETS_VERSION;
    use LEVEL = self::METADATA_VERSION;
    use MINIMUM = crate::MIN_ISR_KEY;
    use MOVING_LEVEL = self::REASSIGNMENT_VERSION;
    use PASSING_LEVEL = self::FORWARDING_VERSION;
    use RENEWING_LEVEL = self::EPOCH_BUMP_VERSION;
}

#[deprecated(note = "use `MetadataVersion`")]
mod levels {
    use crate::MetadataVersion;

    pub const EPOCH_BUMP_VERSION: u16 = MetadataVersion::EpochBump.level();
    pub const FORWARDING_VERSION: u16 = MetadataVersion::Forwarding.level();
    pub const END_OFFSETS_VERSION: u16 = MetadataVersion::EndOffsets.level();
    pub const REASSIGNMENT_VERSION: u16 = MetadataVersion::Reassignment.level();
    pub const REPAIR_VERSION: u16 = MetadataVersion::Repair.level();
    pub const RELAXED_VERSION: u16 = MetadataVersion::Relaxed.level();
    pub const ACCESS_VERSION: u16 = MetadataVersion::AccessAndMetrics.level();
    pub const BACKLOG_VERSION: u16 = MetadataVersion::AccessAndMetrics.level();
    pub const SUMMARY_VERSION: u16 = MetadataVersion::AccessAndMetrics.level();
    pub const ELASTIC_VERSION: u16 = MetadataVersion::Elastic.level();
    pub const MIXED_SHARDS_VERSION: u16 = MetadataVersion::MixedShards.level();
    pub const METADATA_VERSION: u16 = MetadataVersion::LATEST.level();
}

pub mod members {
    pub use crate::members::*;

    thalweg_base::renamed! {
        type NodeFacts = crate::members::Registration;
    }
}

pub mod quorum {
    pub use crate::quorum::*;

    thalweg_base::renamed! {
        type Agreed = crate::quorum::CommittedEntry;
        type Standing = crate::quorum::RaftLogSummary;
        use Odd = crate::quorum::MessageError;
    }
}

pub mod quorum_log {
    pub use crate::quorum_log::*;

    thalweg_base::renamed! {
        type Letter = crate::quorum_log::QuorumMessage;
    }
}

pub mod replicas {
    pub use crate::replicas::*;

    thalweg_base::renamed! {
        use MINIMUM = crate::replicas::MIN_ISR_KEY;
    }
}

pub mod topic {
    pub use crate::topic::*;

    thalweg_base::renamed! {
        type PartitionPlace = crate::topic::PartitionLocation;
    }
}

mod associated_items {
    use crate::Command;
    use crate::Metadata;
    use crate::MetadataError;
    use crate::MetadataLog;
    use crate::MetadataOwner;
    use crate::QuorumLog;
    use crate::QuorumMessage;
    use crate::Recovery;
    use crate::ReplicaSet;
    use crate::quorum::MessageError;
    use crate::quorum::Quorum;
    use crate::quorum_log::BootJournal;
    use thalweg_base::NodeId;
    use thalweg_base::ShardId;
    use thalweg_base::WallMs;
    use thalweg_journal::Journal;
    use thalweg_journal::JournalError;

    impl MessageError {
        thalweg_base::renamed! {
            const Parted: Self = Diverged;
        }
    }

    impl Metadata {
        thalweg_base::renamed! {
            fn gone_since(self: &Self, a: NodeId) -> Option<WallMs> = fenced_since;
            fn has_lone_data(self: &Self) -> bool = has_unreplicated_data;
            fn is_there(self: &Self, a: NodeId) -> bool = is_live;
            fn is_troubled(self: &Self, a: NodeId, b: ShardId) -> bool = is_storage_offline;
            fn level(self: &Self) -> u16 = metadata_version;
        }
    }

    impl MetadataOwner {
        thalweg_base::renamed! {
            const Own: Self = Standalone;
            const Strayed: Self = Diverged;
        }
    }

    impl Quorum {
        thalweg_base::renamed! {
            fn found(a: NodeId, b: u64) -> (Self, Vec<u8>) = bootstrap;
            fn hear(self: &mut Self, a: NodeId, b: &[u8]) -> Result<(), MessageError> = on_message;
            fn kept(self: &mut Self, a: u64) -> Vec<(NodeId, Vec<u8>)> = on_persisted;
            fn reached(self: &Self, a: NodeId) -> Option<u64> = match_index;
            fn tell_term(self: &mut Self, a: NodeId) = announce_term;
            fn whole_record(self: &Self) -> Vec<u8> = checkpoint_record;
        }
    }

    impl QuorumLog {
        thalweg_base::renamed! {
            fn decides(self: &Self) -> bool = is_active_controller;
            fn decree(self: &mut Self, a: &Command) -> bool = propose_as_controller;
            fn forget_place(self: &mut Self) = reset_raft_state;
            fn found(
                a: NodeId, b: MetadataLog, c: &str, d: &mut Journal, e: u64
            ) -> Result<Self, JournalError> = bootstrap;
            fn has_unasked(self: &Self) -> bool = has_unsent_commands;
            fn hear(self: &mut Self, a: NodeId, b: &[u8]) -> Result<(), MessageError> = on_message;
            fn letters(self: &mut Self) -> Vec<QuorumMessage> = take_messages;
            fn reached(self: &Self, a: NodeId) -> Option<u64> = match_index;
        }

        #[doc(hidden)]
        #[deprecated(note = "use `into_archive_at_boot`")]
        pub fn into_archive(self, journal: &mut Journal) -> Result<MetadataLog, MetadataError> {
            let directory = None;
            self.into_archive_at_boot(&mut BootJournal { journal, directory })
        }

        #[doc(hidden)]
        #[deprecated(note = "use `recover_at_boot`")]
        pub fn recover(
            node: NodeId,
            log: MetadataLog,
            recovery: &Recovery,
            (journal, at): (&mut Journal, WallMs),
            seed: u64,
        ) -> Result<Self, MetadataError> {
            let directory = None;
            let mut to = BootJournal { journal, directory };
            Self::recover_at_boot(node, log, recovery, &mut to, at, seed)
        }
    }

    impl ReplicaSet {
        thalweg_base::renamed! {
            fn has_minimum(self: &Self) -> bool = has_min_isr;
            fn is_whole(self: &Self) -> bool = has_full_isr;
            fn minimum(self: &Self) -> u16 = min_isr;
        }
    }
}

pub mod cleanup_defaults {
    pub use crate::cleanup_defaults::*;
    use thalweg_base::NodeId;
    use thalweg_log::Overrides;

    #[doc(hidden)]
    #[deprecated = "replaced by `omitted`"]
    pub fn add_omitted(given: &mut Overrides, former: Overrides) {
        given.extend(omitted(given, former));
    }

    impl CleanupDefaults {
        #[doc(hidden)]
        #[deprecated = "replaced by `Metadata::brokers_deciding_cleanup`"]
        pub fn of_others(metadata: &crate::Metadata, local: NodeId) -> Vec<(NodeId, Self)> {
            let others = metadata.brokers().filter(|node| *node != local);
            Vec::from_iter(others.filter_map(|node| Some((node, Self::of(metadata, node)?))))
        }
    }
}
