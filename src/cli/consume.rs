//! `thalweg consume`: a topic's records to standard output.
//!
//! Here is decided which partitions are read, and whether as a member of a group; `reader` finds
//! where they begin, reads and prints them, `aborted` says which of them were taken back, and
//! `record` is how one record looks. `tail` finds where the newest records begin.

mod aborted;
mod newest;
mod reader;
mod record;
mod tail;

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};

use super::arguments::Consume;
use super::cluster::{Cluster, Round};
use super::group::member::{Member, Standing};
use super::{Failure, hint};
use reader::{Reader, WAIT};

/// Prints records until told to stop, or until `--max-messages` or `--until-end` is reached.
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
    // Now, for it may take a while to join a group. Leaders that are away are asked again later.
    reader.ends.ask(&mut cluster, &mut Round::default())?;
    match &options.group {
        Some(group) => run_in_group(&mut reader, &mut cluster, group)?,
        None => run_alone(&mut reader, &mut cluster, &wanted)?,
    }
    Ok(0)
}

fn run_alone(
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
        reader.begin(*partition, start.or(reader.options.offset));
    }
    while !reader.is_done() {
        reader.round(cluster, &mut out)?;
        if reader.options.partition.is_none() {
            cluster.freshen()?;
            reader.begin_added(&cluster.partitions());
        }
    }
    Ok(())
}

/// As a member of a group: what was printed is committed after each round.
fn run_in_group(
    reader: &mut Reader<'_>,
    cluster: &mut Cluster,
    group: &str,
) -> Result<(), Failure> {
    hint(&format!("Joining group {group}."));
    let mut member = Member::join(&cluster.servers(), group, &reader.options.topic)?;
    let mut out = BufWriter::new(std::io::stdout().lock());
    let read = loop {
        match read_as(&mut member, reader, cluster, &mut out) {
            Ok(Standing::Rebalance) if !member.is_to_end() => match member.rejoin() {
                Ok(()) => {}
                failed => break failed,
            },
            over => break over.map(|_| ()),
        }
    };
    // After a failure too: the next member would have to wait for our session to end.
    member.leave();
    read
}

/// Reads until there is nothing more to do, or the group wants its partitions back.
fn read_as(
    member: &mut Member,
    reader: &mut Reader<'_>,
    cluster: &mut Cluster,
    out: &mut impl Write,
) -> Result<Standing, Failure> {
    let committed = member.committed()?;
    reader.go_on(&member.partitions, &committed);
    while !reader.is_done() && !member.is_to_end() {
        if member.standing()? == Standing::Rebalance {
            return Ok(Standing::Rebalance);
        }
        if member.partitions.is_empty() {
            std::thread::sleep(WAIT);
        }
        reader.round(cluster, out)?;
        // Where we begin, too: if nothing comes before we end, the group goes on from there.
        if reader.next != reader.committed {
            if member.commit(&reader.next)? == Standing::Rebalance {
                return Ok(Standing::Rebalance);
            }
            reader.committed = reader.next.clone();
        }
    }
    Ok(Standing::Member)
}
