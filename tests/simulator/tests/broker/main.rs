//! Scripted tests of one simulated broker with several shards, whose clients send real frames.

mod admin;
mod admin_apis;
mod broker_configs;
mod broker_ids;
mod client_delays;
mod clients;
mod consumer_groups;
mod conversions;
mod damage;
mod dead_letters;
mod decompression;
mod disabled_apis;
mod durable;
mod epochs;
mod error_messages;
mod faults;
mod fetch;
mod forgotten_partitions;
mod group_configs;
mod group_kinds;
mod group_lag;
mod groups;
mod hostile;
mod invalid_records;
mod join_group;
mod kept_fetches;
mod large_responses;
mod limits;
mod listener_updates;
mod loggers;
mod many_shards;
mod memory;
mod metadata;
mod migration;
mod mirror_append;
mod mirror_state;
mod operators;
mod pipelining;
mod produce;
mod records;
mod relaxed;
mod reports;
mod retention;
mod security;
mod sessions;
mod sessions_random;
mod share_lag;
mod shares;
mod sorted_fetches;
mod stages;
mod streams;
mod tailing;
mod topic_traffic;
mod transactional_offsets;
mod transactions;
mod transactions_v2;
mod turns;

use std::sync::Arc;

use bytes::Bytes;

use simulator::broker::*;
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_runtime::Watched;
use thalweg_runtime::sim::{DiskFaults, SocketId, World};
use thalweg_shard::{Shard, ShardConfig};
use thalweg_wire::batch::{BatchBuilder, records};
use thalweg_wire::messages::create_topics_request::CreatableTopic;
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::*;
use thalweg_wire::{StrBytes, client};

/// The broker's allocator, which is faster than the C library's.
#[global_allocator]
static ALLOCATOR: thalweg_runtime::Allocator = thalweg_runtime::Allocator;
