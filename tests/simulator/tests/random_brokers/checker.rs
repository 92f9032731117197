//! Invariants that are checked over the history of a whole run.

use std::collections::{BTreeMap, BTreeSet};

use super::damage::{Anomaly, KnownDamage};
use super::history::{History, Outcome, Tp};
use super::value::ValueId;
use simulator::clients::order::{self, Disorder, Placed};

/// Checks the history after the final read. `ends` holds the log end offsets; all logs start at 0,
/// since nothing expires. `gaps` holds the ranges for which the broker returned errors, which is
/// allowed only for records whose bytes were damaged.
pub fn check(
    history: &mut History,
    ends: &BTreeMap<Tp, i64>,
    gaps: &GapRanges,
    damage: &KnownDamage,
) {
    let mut found = Vec::new();
    let mut claims = Vec::new();
    let empty = BTreeMap::new();
    for (tp, end) in ends {
        let seen = history.seen.get(tp).unwrap_or(&empty);
        holes(*tp, *end, seen, gaps, &mut found);
        past_end(*tp, *end, seen, &mut claims);
        for (offset, id) in seen {
            if history
                .written
                .get(id)
                .is_some_and(|it| it.outcome == Outcome::Refused)
            {
                found.push(format!("{id:?} was refused, and is at {tp:?} {offset}"));
            }
        }
        for (disorder, first, second) in order::violations(placed(seen, history)) {
            let (one, other) = (seen[&first], seen[&second]);
            let what = format!("{disorder:?} in {tp:?}: {one:?} at {first}, {other:?} at {second}");
            match disorder {
                Disorder::Duplicate => claims.push((Anomaly::Producers(*tp), what)),
                Disorder::ProducerOrder | Disorder::RealTimeOrder => found.push(what),
            }
        }
    }
    unreadable(history, gaps, damage, &mut found);
    lost(history, ends, gaps, &mut claims);
    found.into_iter().for_each(|what| history.violate(what));
    let claims = claims.into_iter();
    claims.for_each(|(claim, what)| history.report_anomaly(claim, what));
}

/// Unreadable offset ranges, as a map from (partition, first offset) to end offset.
pub type GapRanges = BTreeMap<(Tp, i64), i64>;

/// Returns the end of the contiguous unreadable ranges that cover `offset`, if any.
fn gap_end(gaps: &GapRanges, tp: Tp, mut offset: i64) -> Option<i64> {
    let mut reached = None;
    while let Some((_, end)) = gaps
        .range((tp, 0)..=(tp, offset))
        .next_back()
        .filter(|(_, end)| **end > offset)
    {
        offset = *end;
        reached = Some(offset);
    }
    reached
}

fn holes(
    tp: Tp,
    end: i64,
    seen: &BTreeMap<i64, ValueId>,
    gaps: &GapRanges,
    found: &mut Vec<String>,
) {
    let mut offset = gap_end(gaps, tp, 0).unwrap_or(0);
    while seen.contains_key(&offset) {
        offset += 1;
        offset = gap_end(gaps, tp, offset).unwrap_or(offset);
    }
    if offset < end {
        found.push(format!(
            "{tp:?} has nothing at offset {offset}, and ends at {end}"
        ));
    }
}

type Claims = Vec<(Anomaly, String)>;

fn past_end(tp: Tp, end: i64, seen: &BTreeMap<i64, ValueId>, claims: &mut Claims) {
    if let Some((offset, id)) = seen.range(end..).next() {
        let what = format!("{id:?} was read at {tp:?} {offset}, now past the end {end}");
        claims.push((Anomaly::Truncated(tp, *offset), what));
    }
}

fn placed(
    seen: &BTreeMap<i64, ValueId>,
    history: &History,
) -> impl Iterator<Item = Placed<ValueId, (u32, u64)>> {
    seen.iter().filter_map(|(offset, id)| {
        let written = history.written.get(id)?;
        Some(Placed {
            offset: *offset,
            id: *id,
            lane: Some(written.lane),
            created: written.sent,
            acknowledged: match written.outcome {
                Outcome::Acked { at } => Some(at),
                Outcome::Unknown | Outcome::Refused => None,
            },
        })
    })
}

/// Checks that every acknowledged or previously read record is readable, unless it was damaged.
fn unreadable(history: &History, gaps: &GapRanges, damage: &KnownDamage, found: &mut Vec<String>) {
    for ((tp, from), to) in gaps.iter().filter(|it| !history.is_exempt(it.0.0)) {
        let known = history.known_from(*tp, *from);
        if let Some(offset) = known.filter(|it| it < to && !damage.is_damaged(*tp, *it)) {
            found.push(format!(
                "{tp:?} {offset} cannot be read, though it is not damaged"
            ));
        }
    }
}

fn lost(history: &History, ends: &BTreeMap<Tp, i64>, gaps: &GapRanges, claims: &mut Claims) {
    let mut seen = BTreeSet::new();
    for ids in history.seen.values() {
        seen.extend(ids.values().copied());
    }
    let gap_ids: BTreeSet<ValueId> = gaps
        .iter()
        .flat_map(|((tp, from), to)| history.acked.get(tp).map(|ids| ids.range(*from..*to)))
        .flatten()
        .map(|(_, id)| *id)
        .collect();
    for (id, written) in &history.written {
        let is_acked = matches!(written.outcome, Outcome::Acked { .. });
        if !is_acked || seen.contains(id) || !ends.contains_key(&written.tp) {
            continue;
        }
        if !gap_ids.contains(id) {
            let tp = written.tp;
            let acked = history.acked.get(&tp).into_iter().flatten();
            let mut offsets = acked.filter(|(_, known)| *known == id).map(|it| *it.0);
            let what = format!("lost: {id:?} was acknowledged in {tp:?} and is not there");
            // Damage never excuses the loss of a record whose offset is unknown.
            let offset = offsets.next_back().unwrap_or(-1);
            claims.push((Anomaly::Record(tp, offset), what));
        }
    }
}
