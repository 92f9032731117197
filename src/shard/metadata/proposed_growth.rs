//! What a shard's undecided proposals would add to the metadata. The memory limits count it, or
//! each of many concurrent requests could take all the memory that is free.

use std::collections::BTreeSet;

use crate::timers::Token;
use thalweg_base::IdMap;
use thalweg_cluster::{Command, Metadata};

/// What one or several proposals would add.
#[derive(Debug, Default)]
pub struct Growth {
    pub topics: BTreeSet<String>,
    pub partitions: u64,
    pub config_bytes: u64,
}

/// The growth of all undecided proposals.
#[derive(Debug, Default)]
pub struct ProposedGrowth {
    pub total: Growth,
    by_call: IdMap<Token, Growth>,
}

impl ProposedGrowth {
    /// Returns what a proposal would add. A topic that several clients create counts once.
    pub fn estimate(&self, commands: &[Command], config_bytes: u64, metadata: &Metadata) -> Growth {
        let mut growth = Growth {
            config_bytes,
            ..Growth::default()
        };
        for command in commands {
            if let Command::CreateTopic {
                name, partitions, ..
            } = command
                && !self.total.topics.contains(name)
            {
                growth.topics.insert(name.clone());
                growth.partitions += u64::from(*partitions);
            } else if let Command::CreatePartitions { id, total, .. } = command
                && let Some(topic) = metadata.topic_by_id(*id)
            {
                growth.partitions += u64::from(total.saturating_sub(topic.partition_count()));
            }
        }
        growth
    }

    pub fn insert(&mut self, token: Token, growth: Growth) {
        self.total.topics.extend(growth.topics.iter().cloned());
        self.total.partitions += growth.partitions;
        self.total.config_bytes += growth.config_bytes;
        self.by_call.insert(token, growth);
    }

    pub fn remove(&mut self, token: Token) {
        let growth = self.by_call.remove(&token).unwrap_or_default();
        for name in &growth.topics {
            self.total.topics.remove(name);
        }
        self.total.partitions -= growth.partitions;
        self.total.config_bytes -= growth.config_bytes;
    }
}
