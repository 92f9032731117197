//! `thalweg consume`: prints a topic's records to standard output.
//!
//! This file selects the partitions, directly or through a consumer group. `record` formats a
//! record, `decoding` applies its format, and `shutdown` leaves the group on a signal.

pub(crate) mod decoding;
mod record;
mod shutdown;

use std::io::{BufWriter, StdoutLock, Write};
use std::time::Instant;

use super::arguments::{Consume, Format, Output};
use super::{Failure, hint, stdout_failure};
use decoding::Decoding;
use record::write_record;
use thalweg_client::coordinator::KeyType;
use thalweg_client::member::MemberStatus;
use thalweg_client::offsets::{IsolationLevel, OffsetLookup};
use thalweg_client::{Connector, Consumer, ConsumerConfig, Coordinator, Membership, Waiting};
use thalweg_client::{EARLIEST, LATEST};
use thalweg_runtime::real::Stopper;

pub(crate) use shutdown::leave_on_signal;

/// Prints records until interrupted, or until `--max-messages` or `--until-end` is reached.
pub fn run(options: &Consume, connector: &Connector) -> Result<u8, Failure> {
    run_with(options, connector, Decoding::default())
}

pub(crate) fn run_with(
    options: &Consume,
    connector: &Connector,
    decoding: Decoding,
) -> Result<u8, Failure> {
    let cluster = options.broker.admin(connector).leaders_of(&options.topic)?;
    let wanted = match options.partition {
        Some(partition) => {
            cluster.check_partition(partition)?;
            vec![partition]
        }
        None => cluster.partitions(),
    };
    let mut printer = Printer {
        options,
        consumer: Consumer::open(cluster, config_of(options), &wanted)?,
        decoding,
        out: BufWriter::new(std::io::stdout().lock()),
        is_explained: false,
        has_stopped_at_record: false,
        advanced_at: Instant::now(),
        waiting: None,
    };
    match &options.group {
        Some(group) => printer.run_in_group(group, connector)?,
        None => printer.run_standalone(&wanted)?,
    }
    let is_cut_short = options
        .max_messages
        .is_some_and(|max| printer.consumer.consumed >= max);
    if options.until_end
        && options.isolation_level == IsolationLevel::ReadCommitted
        && !is_cut_short
    {
        printer.report_uncommitted(wanted)?;
    }
    Ok(0)
}

fn config_of(options: &Consume) -> ConsumerConfig {
    let mut config = ConsumerConfig::default();
    config.isolation = options.isolation_level;
    config.start = match options.at {
        _ if options.from_beginning => EARLIEST,
        time => time.unwrap_or(LATEST),
    };
    if options.offset.is_none() {
        config.on_reset = Some(|warning| eprintln!("thalweg: {warning}"));
    }
    config.stops_at_end = options.until_end;
    config.records_max = options.max_messages;
    config
}

struct Printer<'a> {
    options: &'a Consume,
    consumer: Consumer,
    decoding: Decoding,
    out: BufWriter<StdoutLock<'static>>,
    /// Whether the hint on why the consumer is waiting has been shown.
    is_explained: bool,
    /// Whether the last poll failed at a record, and has flushed all records before it.
    has_stopped_at_record: bool,
    /// When the last poll ended that was not held up.
    advanced_at: Instant,
    waiting: Option<Waiting>,
}

impl Printer<'_> {
    fn run_standalone(&mut self, wanted: &[i32]) -> Result<(), Failure> {
        if let Some(count) = self.options.last {
            self.consumer.assign_newest(wanted, count)?;
        } else {
            for partition in wanted {
                self.consumer.assign(*partition, self.options.offset);
            }
        }
        while !self.consumer.is_done() {
            self.poll()?;
            if self.options.partition.is_none() {
                self.consumer.assign_new()?;
            }
        }
        Ok(())
    }

    /// Consumes as a group member, committing the printed offsets after each poll.
    fn run_in_group(&mut self, group: &str, connector: &Connector) -> Result<(), Failure> {
        hint(&format!("Joining group {group}."));
        let servers = self.consumer.cluster.servers();
        let coordinator = Coordinator::open(connector, &servers, KeyType::Group, group)?;
        let mut member = Membership::new(coordinator, &self.options.topic);
        let stopper = leave_on_signal(&member)?;
        let read = loop {
            match self.read_generation(&mut member, &stopper) {
                Ok(MemberStatus::Rebalance) if !stopper.is_requested() => {}
                over => break over.map(|_| ()),
            }
        };
        // Leave after a failure too, or the next member would have to wait for the session timeout.
        member.leave();
        stopper.end_by_signal();
        read
    }

    /// Joins, and consumes the assigned partitions until done or until a rebalance starts.
    fn read_generation(
        &mut self,
        member: &mut Membership,
        stopper: &Stopper,
    ) -> Result<MemberStatus, Failure> {
        self.waiting = None;
        let partitions = member.join()?;
        self.consumer.reassign(&partitions, &member.committed()?);
        self.is_explained = false;
        while !self.consumer.is_done() && !stopper.is_requested() {
            if member.status()? == MemberStatus::Rebalance {
                return Ok(MemberStatus::Rebalance);
            }
            if partitions.is_empty() {
                std::thread::sleep(self.consumer.config.fetch_wait);
            }
            let polled = self.poll();
            // Without this commit, each further run would print the same records again.
            if self.has_stopped_at_record
                && let Err(failure) = self.consumer.commit(member)
            {
                eprintln!(
                    "thalweg: the printed records are not committed: {}",
                    failure.message
                );
            }
            polled?;
            if self.consumer.commit(member)? == MemberStatus::Rebalance {
                return Ok(MemberStatus::Rebalance);
            }
        }
        Ok(MemberStatus::Member)
    }

    /// Fetches once from each leader. On return, all records before the consumer's positions are
    /// written and flushed, even after an error.
    fn poll(&mut self) -> Result<(), Failure> {
        let format = match self.options.broker.output {
            Output::Json => Format::Json,
            Output::Text => self.options.format,
        };
        let mut has_failed = false;
        let round = self.consumer.fetch(&mut |partition, record| {
            write_record(format, partition, record, &mut self.decoding, &mut self.out)
                .inspect_err(|_| has_failed = true)
        });
        self.out.flush().map_err(stdout_failure)?;
        self.has_stopped_at_record = has_failed;
        let round = round?;
        let reason = self.obstacle(round.trouble.as_ref());
        self.waiting = None;
        match reason {
            Some(reason) => self.waiting = Some(Waiting::since(self.advanced_at, || reason)),
            None => self.advanced_at = Instant::now(),
        }
        let is_waiting = self.consumer.is_idle && !self.consumer.is_done();
        let is_ordinary = !self.consumer.is_behind && round.trouble.is_none();
        if is_waiting && is_ordinary && !std::mem::replace(&mut self.is_explained, true) {
            hint(&format!("{} Ctrl-C ends it.", self.explanation()));
        }
        self.consumer.cluster.after(round)
    }

    /// Returns what has held up the last poll. Waiting for new records counts only if the command
    /// is meant to end.
    fn obstacle(&self, trouble: Option<&Failure>) -> Option<String> {
        let consumer = &self.consumer;
        if let Some(failure) = trouble {
            return Some(failure.message.clone());
        }
        let is_held_up = consumer.is_behind
            || consumer.is_blocked
            || consumer.positions.is_empty()
            || self.options.max_messages.is_some();
        (consumer.is_idle && !consumer.is_done() && is_held_up).then(|| self.explanation())
    }

    /// Says how many offsets an open transaction has kept from being read.
    fn report_uncommitted(&mut self, partitions: Vec<i32>) -> Result<(), Failure> {
        // In this order, records that are written in between do not count.
        let levels = [
            IsolationLevel::ReadUncommitted,
            IsolationLevel::ReadCommitted,
        ];
        let [mut ends, mut stable] = levels.map(|isolation| OffsetLookup {
            isolation,
            ..OffsetLookup::at(LATEST, partitions.clone())
        });
        ends.find_all(&mut self.consumer.cluster)?;
        stable.find_all(&mut self.consumer.cluster)?;
        let pairs = ends.found.values().zip(stable.found.values());
        let count: i64 = pairs.map(|(end, stable)| (end - stable).max(0)).sum();
        if count > 0 {
            eprintln!(
                "thalweg: offsets that wait behind an open transaction: {count}; \
                 --isolation-level read_uncommitted shows their records"
            );
        }
        Ok(())
    }

    /// Returns a message that explains why the consumer is waiting.
    fn explanation(&self) -> String {
        let (options, consumer) = (self.options, &self.consumer);
        let topic = &options.topic;
        let has_start = options.from_beginning || options.offset.is_some() || options.at.is_some();
        let has_start = has_start || options.last.is_some();
        match &options.group {
            Some(group) if consumer.positions.is_empty() => {
                format!("Other members of {group} read all of {topic}: waiting for one to leave.")
            }
            _ if consumer.is_behind => format!(
                "The broker does not send the next records of {topic}: waiting for them. If they \
                 are in an object store, 'thalweg cluster status' shows whether that fails."
            ),
            _ if consumer.is_blocked => format!(
                "An open transaction holds up the next records of {topic}: waiting for its end. \
                 'thalweg transaction list' shows whose it is."
            ),
            _ if consumer.consumed > 0 => format!("That was all of {topic}: waiting for more."),
            Some(group) => format!("{topic} has nothing new for {group}: waiting for records."),
            None if has_start => format!("{topic} has nothing there yet: waiting for records."),
            None => format!(
                "Waiting for new records of {topic}; --from-beginning shows existing records."
            ),
        }
    }
}
