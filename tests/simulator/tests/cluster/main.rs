//! Scripted tests of simulated clusters.
//!
//! `scripted` has the basic scenarios. `disks` covers full and failed disks, `losses` disks that
//! lost data, `identity` duplicate processes of a node, `placement` replica placement, `min_isr`
//! `min.insync.replicas`, `isolated` network partitions, `stale_leaders` leaders that may have been
//! replaced, and `growth` a single node that becomes a cluster. `planted` has scenarios that must
//! fail with a planted bug.

mod access;
mod acks_one;
mod backlog;
mod balance;
mod chance;
mod cleanup_defaults;
mod command_deadlines;
mod compaction;
mod controller;
mod damaged_moves;
mod dead_nodes;
mod declared_topics;
mod deleted_topics;
mod deposed_leader;
mod diagnostics;
mod disks;
mod elections;
mod encryption;
mod first_requests;
mod followers;
mod group_lag;
mod growth;
mod handover;
mod handshake;
mod healing;
mod identity;
mod isolated;
mod kept_fetches;
mod layouts;
mod leader_transfer;
mod link_traffic;
mod links;
mod long_histories;
mod losses;
mod members;
mod min_isr;
mod mirror_append;
mod mixed_shards;
mod moves;
mod older_nodes;
mod operator_elections;
mod placement;
mod planted;
mod races;
mod racks;
mod random;
mod reassignment;
mod refused_records;
mod relaxed;
mod repair;
mod replacement;
mod replicas;
mod replication;
mod restored_shards;
mod restored_voters;
mod roster;
mod safeguards;
mod scale;
mod scripted;
mod separate;
mod sequences;
mod set_aside;
mod shard_moves;
mod shares;
mod snapshots;
mod stages;
mod stale_leaders;
mod stalls;
mod status;
mod steady;
mod streams;
mod summaries;
mod transactional_offsets;
mod transactions;
mod unequal_shards;
mod verification;
mod voter_changes;
mod voters;
mod workarounds;

use simulator::cluster::*;

/// The broker's allocator, which is faster than the C library's.
#[global_allocator]
static ALLOCATOR: thalweg_runtime::Allocator = thalweg_runtime::Allocator;
