//! Joins the reports of a load's parts into the report of the whole.

use std::ops::Range;
use std::time::Duration;

use thalweg_base::ByteCount;
use thalweg_load::{Latencies, Outcome, Side, Transactions};

use crate::base::failure::Failure;
use crate::base::provenance::describe_machine;
use crate::report::{Document, Merged, OVERLAP_MIN, PartReport, Report, SideReport, differences};

/// The settings that may differ between machines.
const LOCAL_KEYS: [&str; 3] = ["pin", "seed", "payload-file"];

/// One part, with the file that has it.
type Found<'a> = (&'a Document, &'a Report, &'a PartReport);

/// Returns the report of the whole load, and its outcome for charts.
pub fn merge(documents: &[Document]) -> Result<(Report, Outcome), Failure> {
    let parts = sorted_parts(documents)?;
    let merged = overlap(&parts);
    if merged.overlap <= 0.0 {
        let why = "the parts did not measure at the same time: give all the same --start-at";
        return Err(Failure::unlike(why.to_owned()));
    }
    let outcome = outcome_of(&parts);
    let first = parts[0].1;
    let mut report = Report {
        settings: first.settings.clone(),
        broker_version: first.broker_version.clone(),
        groups: parts.iter().flat_map(|it| it.1.groups.clone()).collect(),
        topics_described_in_ms: None,
        ..Report::new(&first.name, &first.broker_name, &outcome, <_>::default())
    };
    if merged.overlap < OVERLAP_MIN {
        for side in report.produced.iter_mut().chain(&mut report.consumed) {
            (side.records_per_second, side.megabytes_per_second) = (None, None);
        }
    }
    report.merged = Some(merged);
    Ok((report, outcome))
}

/// Returns the parts in their order, if all are there, valid, and of one load.
fn sorted_parts(documents: &[Document]) -> Result<Vec<Found<'_>>, Failure> {
    let mut parts: Vec<Found> = Vec::new();
    for document in documents {
        document.check()?;
        let (name, report) = (&document.name, &document.reports[0]);
        let part = report.part.as_ref();
        let part = part.ok_or_else(|| Failure::unlike(format!("{name} is not of a --part")))?;
        if let Some(twin) = parts.iter().find(|it| it.2.index == part.index) {
            let (twin, index) = (&twin.0.name, part.index);
            let why = format!("{twin} and {name} are both part {index}");
            return Err(Failure::unlike(why));
        }
        let found = (document, report, part);
        if let Some(first) = parts.first() {
            check_alike(*first, found)?;
        }
        parts.push(found);
    }
    parts.sort_by_key(|it| it.2.index);
    let count = parts.first().map_or(1, |it| it.2.count);
    let is_missing = |index: &u32| parts.iter().all(|it| it.2.index != *index);
    match (1..=count).find(is_missing) {
        Some(index) => Err(Failure::unlike(format!("part {index}/{count} is missing"))),
        None => Ok(parts),
    }
}

fn check_alike(one: Found, other: Found) -> Result<(), Failure> {
    let [ours, theirs] = [one, other].map(|(_, report, part)| {
        let mut entries = report.settings.clone();
        entries.insert("topic".to_owned(), part.topic.clone().into());
        entries.insert("the number of parts".to_owned(), part.count.into());
        entries.insert("the number of nodes".to_owned(), report.nodes.into());
        entries
    });
    let unlike = differences(&ours, &theirs, &LOCAL_KEYS).join("; ");
    if unlike.is_empty() {
        return Ok(());
    }
    let (one, other) = (&one.0.name, &other.0.name);
    Err(Failure::unlike(format!(
        "{one} and {other} differ: {unlike}"
    )))
}

/// Measures the overlap by the broker's offsets, which need no clocks, if all parts have them.
fn overlap(parts: &[Found]) -> Merged {
    let offsets = |it: &Found| {
        let offsets = it.2.offsets_measured.as_ref()?;
        Some(offsets.start as f64..offsets.end as f64)
    };
    let times = |it: &Found| (it.2.measured_from).map(|from| from..from + it.1.seconds);
    let by_offsets: Option<Vec<Range<f64>>> = parts.iter().map(offsets).collect();
    let is_by_clocks = by_offsets.is_none();
    let spans = by_offsets.or_else(|| parts.iter().map(times).collect());
    let bounds = |first: fn(f64, f64) -> f64, last: fn(f64, f64) -> f64| {
        let spans = spans.as_ref()?;
        let start = spans.iter().map(|it| it.start).reduce(first)?;
        Some(spans.iter().map(|it| it.end).reduce(last)? - start)
    };
    let lengths = bounds(f64::max, f64::min).zip(bounds(f64::min, f64::max));
    let machines = parts.iter().map(|it| describe_machine(&it.0.machine));
    Merged {
        machines: machines.collect(),
        overlap: lengths.map_or(0.0, |(common, whole)| (common / whole).max(0.0)),
        is_by_clocks,
        warnings: parts.iter().flat_map(warnings).collect(),
    }
}

fn warnings((_, report, part): &Found) -> Vec<String> {
    let all = report.warnings().into_iter();
    all.map(|it| format!("part {}: {it}", part.index)).collect()
}

fn outcome_of(parts: &[Found]) -> Outcome {
    let first = parts[0].1;
    let reports = || parts.iter().map(|it| it.1);
    let seconds = reports().map(|it| it.seconds).sum::<f64>() / parts.len() as f64;
    let mean = |of: fn(&Report) -> u64| reports().map(of).sum::<u64>() / parts.len() as u64;
    let uncompressed = |it: &Report| {
        (it.batch_bytes as f64 * it.traffic.compression_ratio.unwrap_or(1.0)).round() as u64
    };
    let mut outcome = Outcome {
        elapsed: Duration::try_from_secs_f64(seconds).unwrap_or_default(),
        batch_records: mean(|it| it.batch_records.into()) as u32,
        batch_bytes: ByteCount(mean(|it| it.batch_bytes)),
        uncompressed_batch_bytes: ByteCount(mean(uncompressed)),
        rate_wanted: reports().map(|it| Some(it.rate_wanted? as u64)).sum(),
        // One overloaded part puts its queue into the common percentiles.
        rate_kept: reports().filter_map(|it| it.rate_kept).reduce(f64::min),
        guarantees: first.guarantees.clone(),
        is_chase: first.is_chase,
        nodes: first.nodes.unwrap_or(0),
        ..Outcome::default()
    };
    for (_, report, part) in parts {
        add_side(
            &mut outcome.produced,
            report.produced.as_ref(),
            &part.produced_ns,
        );
        add_side(
            &mut outcome.consumed,
            report.consumed.as_ref(),
            &part.consumed_ns,
        );
        (outcome.produced.slips).add(&Latencies::from_buckets(&part.slip_ns));
        let (sum, ledger) = (&mut outcome.verdict, &report.ledger.verdict);
        sum.acknowledged += ledger.acknowledged;
        sum.read += ledger.read;
        sum.expired += ledger.expired;
        sum.unpromised += ledger.unpromised;
        add_traffic(&mut outcome, report, part);
    }
    outcome
}

fn add_side(sum: &mut Side, side: Option<&SideReport>, buckets: &[(u64, u64)]) {
    let Some(side) = side else { return };
    let rates = side.megabytes_per_second.zip(side.records_per_second);
    let record_bytes = rates.map_or(0.0, |(megabytes, records)| 1e6 * megabytes / records);
    sum.records += side.records;
    sum.bytes += (side.records as f64 * record_bytes).round() as u64;
    sum.requests += side.requests;
    sum.repeated += side.repeated;
    sum.overdue += side.overdue;
    let silence_ns = (side.silence_ms_max.unwrap_or(0.0) * 1e6) as u64;
    sum.silence_ns_max = sum.silence_ns_max.max(silence_ns);
    sum.latencies.add(&Latencies::from_buckets(buckets));
}

fn add_traffic(outcome: &mut Outcome, report: &Report, part: &PartReport) {
    let traffic = &report.traffic;
    outcome.foreign_records += traffic.foreign_records;
    let records = &mut outcome.partition_records;
    records.resize(records.len().max(part.partition_records.len()), 0);
    for (sum, count) in records.iter_mut().zip(&part.partition_records) {
        *sum += count;
    }
    // A burst has drained when it has in every part.
    let drains = &mut outcome.drains;
    drains.resize(drains.len().max(traffic.drains_us.len()), Duration::ZERO);
    for (longest, us) in drains.iter_mut().zip(&traffic.drains_us) {
        *longest = Duration::from_micros(*us as u64).max(*longest);
    }
    if let Some(transactions) = &traffic.transactions {
        let sum = outcome.transactions.get_or_insert_with(|| Transactions {
            committed: 0,
            aborted: 0,
            commit_latencies: Latencies::from_buckets(&[]),
        });
        sum.committed += transactions.committed;
        sum.aborted += transactions.aborted;
        (sum.commit_latencies).add(&Latencies::from_buckets(&part.commit_ns));
    }
}

#[cfg(test)]
mod tests;
