//! Checks that a group's offsets mean the same on the side that it moves to.

use std::collections::{BTreeMap, BTreeSet};

use super::MoveOptions;
use crate::compare::{Pair, compare_range};
use crate::copies::{KnownCopy, Situation, stopped};
use crate::groups::Offsets;
use crate::network::Side;
use crate::partitions::{Bound, offset_of};
use crate::readiness::moves::{beyond_end, check_mirrored, read_or_reset};
use crate::retention::excesses;
use crate::tasks::Context;
use crate::validate::{Validated, validate};
use thalweg_base::failure::Failure;

/// Returns the offsets to commit, if the other side has the same records from each of them on.
pub async fn check(
    context: Context<'_>,
    situation: &Situation,
    group: &str,
    mut offsets: Offsets,
    options: &MoveOptions,
) -> Result<Offsets, Failure> {
    // Kafka before 2.5 keeps the offsets of deleted topics, and a standby those of lost ones.
    let from = situation.side(options.origin());
    offsets.retain(|(topic, _), _| from.topology.topics.contains_key(topic));
    for (topic, _) in offsets.keys() {
        situation.check_not_unbound(topic)?;
    }
    check_mirrored(&offsets, |it| {
        !options.only_mirrored && !situation.has_copy(it)
    })?;
    offsets.retain(|(topic, _), _| situation.has_copy(topic));
    if offsets.is_empty() {
        return Err(Failure::failed("it has no offsets in mirrored topics"));
    }
    for topic in BTreeSet::from_iter(offsets.keys().map(|it| &it.0)) {
        let copy = situation.copy(topic)?;
        let count = |side| {
            let found = situation.side(side).topology.topics.get(topic);
            found
                .filter(|_| !options.back)
                .map_or(0, |it| it.partition_count())
        };
        // In a partition without an offset, the consumers may start at the log start.
        let unmoved = (0..count(Side::Source).min(count(Side::Target)))
            .filter(|it| situation.state.moved_offset(group, copy.id, *it).is_none());
        let mut positions = BTreeMap::from_iter(unmoved.map(|it| (it, 0)));
        let partitions = offsets.range((topic.clone(), 0)..=(topic.clone(), i32::MAX));
        positions.extend(partitions.map(|((_, index), it)| (*index, it.offset)));
        check_topic(context, situation, &copy, &positions, options.back).await?;
        if options.back {
            continue;
        }
        let routes = situation.target.topology.routes(topic)?;
        for excess in excesses(context, &routes, copy.configs).await? {
            if let Some(offset) = positions.get(&excess.route.index)
                && excess.is_unread(context, *offset).await?
            {
                return Err(Failure::failed(format!(
                    "it has not read records of {topic} that the target's retention is about to \
                     delete: {excess}; raise that retention, {}",
                    read_or_reset(Side::Source)
                )));
            }
        }
    }
    Ok(offsets)
}

async fn check_topic(
    context: Context<'_>,
    situation: &Situation,
    copy: &KnownCopy<'_>,
    positions: &BTreeMap<i32, i64>,
    back: bool,
) -> Result<(), Failure> {
    // A group may leave a stopped copy if validation shows that its offsets still mean the same.
    let stop = copy.stop.filter(|_| !back);
    situation.check_continues(&KnownCopy {
        stop,
        ..copy.clone()
    })?;
    let subjects = positions
        .keys()
        .map(|index| situation.subject(copy, *index));
    let subjects: Vec<_> = subjects.collect::<Result<_, _>>()?;
    let mut validated = match copy.current_promotion() {
        Some(_) => Vec::new().into_iter(),
        None => validate(context, &subjects).await.into_iter(),
    };
    for (subject, (&index, &offset)) in subjects.iter().zip(positions) {
        let (place, pair) = (format!("{}:{index}", copy.name), &subject.pair);
        let starts = match validated.next().transpose()? {
            Some(Validated::Diverged(_))
                if back && is_equal_before(context, pair, offset).await? =>
            {
                log_starts(context, pair).await?
            }
            Some(Validated::Diverged(reason)) => return Err(stopped(&copy.name, &reason)),
            Some(Validated::Valid(_, survey)) if survey.source.end < offset => {
                return Err(beyond_end(&place, offset, survey.source.end));
            }
            Some(Validated::Valid(checkpoint, _)) if checkpoint.offset < offset => {
                let end = checkpoint.offset;
                let message =
                    format!("it is at offset {offset} of {place}, which is copied up to {end}");
                return Err(situation.behind(&pair.target, &message));
            }
            Some(Validated::Valid(_, survey)) => [survey.source.start, survey.target.start],
            None => {
                check_promoted(situation, copy, index, offset, back)?;
                log_starts(context, pair).await?
            }
        };
        let [from, to] = if back { [starts[1], starts[0]] } else { starts };
        if to > offset.max(from) {
            let side = if back { Side::Source } else { Side::Target };
            return Err(Failure::failed(format!(
                "it would skip offsets {} to {} of {place}, which {side} has deleted; {}",
                offset.max(from),
                to - 1,
                read_or_reset(if back { Side::Target } else { Side::Source })
            )));
        }
    }
    Ok(())
}

async fn log_starts(context: Context<'_>, pair: &Pair) -> Result<[i64; 2], Failure> {
    let start_of = async |route| offset_of(&context, route, Bound::LogStart).await;
    Ok([start_of(&pair.source).await?, start_of(&pair.target).await?])
}

/// Returns whether the source has no batch before `offset`, or the same one as the target.
async fn is_equal_before(context: Context<'_>, pair: &Pair, offset: i64) -> Result<bool, Failure> {
    if offset <= offset_of(&context, &pair.source, Bound::LogStart).await? {
        return Ok(true);
    }
    if offset > offset_of(&context, &pair.source, Bound::HighWatermark).await? {
        return Ok(false);
    }
    let outcome = compare_range(context, pair, offset - 1..offset).await?;
    Ok(outcome.difference.is_none() && outcome.equal > 0)
}

/// Checks that an offset of a promoted topic means the same on both sides.
fn check_promoted(
    situation: &Situation,
    copy: &KnownCopy<'_>,
    index: i32,
    offset: i64,
    back: bool,
) -> Result<(), Failure> {
    let promotion = copy.promotion.filter(|it| !(back && it.is_forced));
    let Some(promotion) = promotion else {
        let name = &copy.name;
        return Err(Failure::failed(format!(
            "{name} was promoted by force, so the sides differ"
        )));
    };
    let way_back = situation.state.ways_back.get(&(copy.id, index));
    let common_end = way_back.map_or(promotion.end_of(index), |it| it.offset);
    let place = format!("it is at offset {offset} of {}:{index}", copy.name);
    match (offset <= common_end, back) {
        (true, _) => Ok(()),
        (false, true) => Err(Failure::try_again(format!(
            "{place}, which the source has up to {common_end}; `thalweg mirror run --back` must \
             copy the rest"
        ))),
        (false, false) => Err(Failure::failed(format!(
            "{place}, but from {common_end} on the promoted topic has other records, which it \
             would skip. Set its offsets on the target with `thalweg group reset-offsets`"
        ))),
    }
}
