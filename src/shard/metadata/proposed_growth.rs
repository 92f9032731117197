//! What a shard's undecided proposals would add to the metadata. The memory limits count it, or
//! each of many concurrent requests could take all the memory that is free.

use std::collections::BTreeSet;

use crate::reservation::ReservedTotal;
use crate::timers::Token;
use thalweg_base::{ByteCount, IdMap};
use thalweg_cluster::{Command, Metadata};

/// What one or several proposals would add.
#[derive(Debug, Default)]
pub struct Growth {
    pub topics: BTreeSet<String>,
    pub partitions: u64,
}

/// The growth of all undecided proposals.
#[derive(Debug, Default)]
pub struct ProposedGrowth {
    pub total: Growth,
    /// The memory of the proposed configs, which their calls reserve.
    pub configs: ReservedTotal,
    by_call: IdMap<Token, Growth>,
}

/// What is left of the node's memory for one kind of metadata.
#[derive(Debug)]
pub struct FreeMemory {
    limit: ByteCount,
    free: ByteCount,
}

impl FreeMemory {
    pub fn new(limit: ByteCount, used: u64) -> Self {
        let free = ByteCount(limit.0.saturating_sub(used));
        Self { limit, free }
    }

    /// Takes `bytes` for `subject`. The error is the message for the client.
    pub fn take(&mut self, bytes: u64, subject: &str, remedy: &str) -> Result<(), String> {
        let (limit, free, needed) = (self.limit, self.free, ByteCount(bytes));
        if needed > free {
            return Err(format!(
                "{subject} may take {limit} of this node's memory, of which {free} are free and \
                 {needed} are needed: {remedy}, or raise the memory limit"
            ));
        }
        self.free.0 -= bytes;
        Ok(())
    }
}

impl ProposedGrowth {
    /// Returns what a proposal would add. A topic that several clients create counts once.
    pub fn estimate(&self, commands: &[Command], metadata: &Metadata) -> Growth {
        let mut growth = Growth::default();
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
        self.by_call.insert(token, growth);
    }

    pub fn remove(&mut self, token: Token) {
        let growth = self.by_call.remove(&token).unwrap_or_default();
        for name in &growth.topics {
            self.total.topics.remove(name);
        }
        self.total.partitions -= growth.partitions;
    }
}
