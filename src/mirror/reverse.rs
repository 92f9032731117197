//! `mirror reverse`: makes the old source of a planned promotion a copy of the promoted topic.

use std::sync::Arc;

use crate::Timing;
use crate::checkpoint::Checkpoint;
use crate::compare::{Pair, compare_range};
use crate::configs::{Described, set_state};
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::groups::Listing;
use crate::network::Network;
use crate::partitions::{Bound, all_offsets, epoch_ends};
use crate::promote::close;
use crate::readiness::open_transaction;
use crate::state::{self, Binding, Change, CopiedGroup, Key, Parts, State};
use crate::tasks::{Context, about};
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

/// Puts the source's topics into `mirroring` at their ends, or all promoted ones if none is named.
/// Returns their names. `run` then copies them with the sides exchanged.
///
/// # Errors
/// The source is no Thalweg cluster, or has records that the promoted topic lacks.
pub async fn reverse(
    net: &dyn Network,
    timing: &Timing,
    topics: &[String],
) -> Result<Vec<Arc<str>>, Failure> {
    let mut clusters = Clusters::new(net, timing);
    clusters.retry(async |it| attempt(it, topics).await).await
}

async fn attempt(clusters: &mut Clusters<'_>, topics: &[String]) -> Result<Vec<Arc<str>>, Failure> {
    let (context, situation) = (clusters.context, clusters.read(topics).await?);
    let of_source = State::read(&mut clusters.source, Parts::WithoutCheckpoints).await?;
    let (mut reversed, mut pending) = (Vec::new(), Vec::new());
    for name in situation.names_or_all(topics) {
        let copy = situation.copy(&name)?;
        if topics.is_empty() && copy.current_promotion().is_none() {
            continue;
        }
        let id = situation.source.topology.topic(&name)?.id;
        let is_bound = of_source
            .bindings
            .get(&id)
            .is_some_and(|it| it.topic_id == copy.id);
        if !is_bound || situation.source.configs_of(&name)?.state != MirrorState::Mirroring {
            let pairs = check(context, &situation, &copy)
                .await
                .map_err(|it| about(&name, it))?;
            pending.push((copy, pairs));
        }
        reversed.push(name);
    }
    if reversed.is_empty() {
        return Err(Failure::failed(
            "the target has no promoted topics from this source",
        ));
    }
    let created = state::create(&mut clusters.source).await;
    let hint = "only Thalweg can become a copy; for Kafka, use `mirror run --back`";
    created.map_err(|it| {
        if it.is_retriable() {
            it
        } else {
            about(hint, it)
        }
    })?;
    let names = Vec::from_iter(pending.iter().map(|(copy, _)| copy.name.clone()));
    set_state(&mut clusters.source, &names, MirrorState::ReadOnly).await?;
    let mut changes = Vec::new();
    for (copy, pairs) in &pending {
        let routes = Vec::from_iter(pairs.iter().map(|(pair, _)| pair.source.clone()));
        let closed = close(&context, &routes).await?;
        for ((pair, end), (_, current)) in pairs.iter().zip(closed) {
            check_end(pair, current, *end).map_err(|it| about(&copy.name, it))?;
        }
        changes.extend(bind(&situation, &of_source, copy, pairs));
    }
    if !pending.is_empty() {
        changes.extend(follow_groups(&context, &situation).await?);
        changes.extend(follow_grants(&situation, &reversed, context.net.wall_ms()));
    }
    state::write(&mut clusters.source, &changes).await?;
    set_state(&mut clusters.source, &names, MirrorState::Mirroring).await?;
    Ok(reversed)
}

/// Returns the state with which the stopped groups of the source follow the promoted side, although
/// they once had members.
async fn follow_groups(
    context: &Context<'_>,
    situation: &Situation,
) -> Result<Vec<Change>, Failure> {
    let listing = Listing::read(context, &situation.source.topology).await;
    let stopped = listing.groups.into_values().filter(|it| !it.has_members);
    let changes = stopped.flat_map(|group| {
        let returned = CopiedGroup::returned();
        [
            Change::set(Key::CopiedGroup(group.name.clone()), &returned),
            Change::remove(Key::MovedGroup(group.name)),
        ]
    });
    listing.failure.map_or(Ok(changes.collect()), Err)
}

/// Returns the state with which the originals of copied ACLs and quotas follow the promoted side.
/// If they counted as the source's own, a revoked one would return at the next switch.
fn follow_grants(situation: &Situation, topics: &[Arc<str>], now_ms: i64) -> Vec<Change> {
    let [old, new] = [&situation.source, &situation.target].map(|it| &it.topology.cluster_id);
    // The applications of any other topic may depend on a shared grant.
    let are_all_promoted = situation.unpromoted_count() == 0 && situation.uncopied().is_empty();
    let copied = situation.state.grants.keys().filter(|it| it.0 == *old);
    let followed = copied
        .map(|it| &it.1)
        .filter(|grant| match grant.is_shared() {
            true => are_all_promoted,
            false => grant.is_copied(|name| topics.iter().any(|it| **it == *name)),
        });
    followed
        .map(|it| Change::set(Key::Grant(new.clone(), it.clone()), &now_ms))
        .collect()
}

/// Returns the state with which the source's topic becomes a copy of the promoted one.
fn bind(
    situation: &Situation,
    of_source: &State,
    copy: &KnownCopy<'_>,
    pairs: &[(Pair, i64)],
) -> Vec<Change> {
    let id = situation.source.topology.topics[&copy.name].id;
    // The backup that a topic was restored from stays a backup.
    let keep = of_source.bindings.get(&id).is_some_and(|it| it.keep)
        && situation
            .source
            .configs_of(&copy.name)
            .is_ok_and(Described::is_backup);
    let binding = Binding {
        cluster_id: situation.target.topology.cluster_id.clone(),
        topic_id: copy.id,
        keep,
        was_compacted: situation.is_compacted(copy),
        retention: copy.configs.retention_values(),
    };
    let mut changes = vec![Change::set(Key::Binding(id), &binding)];
    let outdated = [Key::Stop, Key::Promotion, Key::LaterWrites, Key::Progress];
    changes.extend(outdated.map(|key| Change::remove(key(id))));
    for (pair, end) in pairs {
        let (index, checkpoint) = (
            pair.source.index,
            Checkpoint::at(*end, pair.target.leader_epoch),
        );
        changes.push(Change::set(Key::Checkpoint(id, index), &checkpoint));
        changes.push(Change::remove(Key::WayBack(id, index)));
    }
    changes
}

/// Checks that the source is a prefix of the promoted topic, and returns its partitions and ends.
async fn check(
    context: Context<'_>,
    situation: &Situation,
    copy: &KnownCopy<'_>,
) -> Result<Vec<(Pair, i64)>, Failure> {
    let promotion = copy.current_promotion().filter(|it| it.is_complete);
    let promotion = promotion.ok_or_else(|| Failure::failed("it has not been promoted"))?;
    if promotion.is_forced {
        return Err(Failure::failed(
            "it was promoted by force, so the source may have records that it lacks. Save those, \
             delete the source's topic, and let `thalweg mirror run` copy it there again",
        ));
    }
    situation.check_continues(copy)?;
    let routes = situation.source.topology.routes(&copy.name)?;
    let ends = all_offsets(&context, &routes, Bound::HighWatermark).await?;
    let stable = all_offsets(&context, &routes, Bound::LastStable).await?;
    let mut pairs = Vec::new();
    for ((route, current), stable) in routes.iter().zip(ends).zip(stable) {
        let pair = situation.pair(&copy.name, route.index)?;
        let end = promotion.end_of(route.index);
        check_end(&pair, current, end)?;
        let checkpoint = situation.state.checkpoints.get(&(copy.id, route.index));
        check_prefix(context, &pair, end, checkpoint).await?;
        if stable < current {
            return Err(open_transaction(route, stable));
        }
        pairs.push((pair, end));
    }
    Ok(pairs)
}

fn check_end(pair: &Pair, current: i64, promoted_end: i64) -> Result<(), Failure> {
    if current == promoted_end {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "{} ends at offset {current}, and was promoted at {promoted_end}. Save what the promoted \
         topic lacks, delete the source's topic, and let `thalweg mirror run` copy it there again",
        pair.source
    )))
}

/// Checks that neither side has been truncated below `end` since the promotion.
pub async fn check_prefix(
    context: Context<'_>,
    pair: &Pair,
    end: i64,
    checkpoint: Option<&Checkpoint>,
) -> Result<(), Failure> {
    let outcome = compare_range(context, pair, (end - 1).max(0)..end).await?;
    let mut is_truncated = outcome.difference.is_some();
    if let Some(checkpoint) = checkpoint {
        let epoch = [(pair.source.clone(), checkpoint.leader_epoch)];
        let found = epoch_ends(&context, &epoch).await.remove(0)?;
        is_truncated |= (0..checkpoint.offset.min(end)).contains(&found.offset);
    }
    let index = pair.source.index;
    match is_truncated {
        true => Err(Failure::failed(format!(
            "partition {index} was truncated since the promotion"
        ))),
        false => Ok(()),
    }
}
