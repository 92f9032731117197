//! `thalweg consume`: prints a topic's records to standard output.
//!
//! This file selects the partitions, directly or through a consumer group. `reader` resolves start
//! offsets and sends the requests of `fetch`, `aborted` filters aborted transactions, `record`
//! formats a record, and `tail` finds the start offsets for `--last`.

pub(crate) mod aborted;
pub(crate) mod fetch;
mod newest;
mod reader;
mod record;
mod tail;

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};

use super::arguments::Consume;
use super::cluster::{Cluster, Round};
use super::group::member::Member;
use super::{Failure, hint};
use reader::{FETCH_WAIT, Reader};
use thalweg_client::member::MemberStatus;

/// Prints records until interrupted, or until `--max-messages` or `--until-end` is reached.
pub fn run(options: &Consume) -> Result<u8, Failure> {
    let mut cluster = Cluster::connect(&options.broker.bootstrap_server, &options.topic, false)?;
    let wanted = match options.partition {
        Some(partition) => {
            cluster.check_partition(partition)?;
            vec![partition]
        }
        None => cluster.partitions(),
    };
    let mut reader = Reader::new(options, &wanted);
    // List the end offsets now, since joining a group can be slow. Unavailable leaders are retried
    // later.
    reader.ends.poll(&mut cluster, &mut Round::default())?;
    match &options.group {
        Some(group) => run_in_group(&mut reader, &mut cluster, group)?,
        None => run_standalone(&mut reader, &mut cluster, &wanted)?,
    }
    Ok(0)
}

fn run_standalone(
    reader: &mut Reader<'_>,
    cluster: &mut Cluster,
    wanted: &[i32],
) -> Result<(), Failure> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    let starts = match reader.options.last {
        Some(count) => tail::starts(reader, cluster, wanted, count)?,
        None => BTreeMap::new(),
    };
    for partition in wanted {
        let start = starts.get(partition).copied();
        reader.assign(*partition, start.or(reader.options.offset));
    }
    while !reader.is_done() {
        reader.round(cluster, &mut out)?;
        if reader.options.partition.is_none() {
            cluster.freshen()?;
            reader.assign_new(&cluster.partitions());
        }
    }
    Ok(())
}

/// Consumes as a group member, committing the printed offsets after each round.
fn run_in_group(
    reader: &mut Reader<'_>,
    cluster: &mut Cluster,
    group: &str,
) -> Result<(), Failure> {
    hint(&format!("Joining group {group}."));
    let mut member = Member::join(&cluster.servers(), group, &reader.options.topic)?;
    let mut out = BufWriter::new(std::io::stdout().lock());
    let read = loop {
        match read_assigned(&mut member, reader, cluster, &mut out) {
            Ok(MemberStatus::Rebalance) if !member.is_to_end() => match member.rejoin() {
                Ok(()) => {}
                failed => break failed,
            },
            over => break over.map(|_| ()),
        }
    };
    // Leave after a failure too, or the next member would have to wait for the session timeout.
    member.leave();
    read
}

/// Consumes the assigned partitions until done or until a rebalance starts.
fn read_assigned(
    member: &mut Member,
    reader: &mut Reader<'_>,
    cluster: &mut Cluster,
    out: &mut impl Write,
) -> Result<MemberStatus, Failure> {
    let committed = member.committed()?;
    reader.reassign(&member.partitions, &committed);
    while !reader.is_done() && !member.is_to_end() {
        if member.standing()? == MemberStatus::Rebalance {
            return Ok(MemberStatus::Rebalance);
        }
        if member.partitions.is_empty() {
            std::thread::sleep(FETCH_WAIT);
        }
        reader.round(cluster, out)?;
        // Commit the start offsets too, so that the group resumes there even if no record arrives.
        if reader.next != reader.committed {
            if member.commit(&reader.next)? == MemberStatus::Rebalance {
                return Ok(MemberStatus::Rebalance);
            }
            reader.committed = reader.next.clone();
        }
    }
    Ok(MemberStatus::Member)
}
