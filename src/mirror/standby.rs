//! `mirror promote --force`: makes the copies of a standby writable without their source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::Timing;
use crate::configs::{Configs, is_suspended};
use crate::copies::Clusters;
use crate::network::Network;
use crate::promote::{
    Decided, Promoted, backup_note, close, complete, report_left_out, switch_copies,
};
use crate::routing::{Client, Topic};
use crate::state::{self, Binding, Change, Key, Parts, Promotion, State};
use crate::tasks::some_of;
use crate::topics::View;
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

/// The id of the source of a copy that was promoted before a mirror had bound it.
const UNKNOWN_CLUSTER: &str = "(unknown)";

/// Promotes topics without their source, or all copies if none is named. The result says what may
/// be missing.
///
/// # Errors
/// A topic is no copy, or the target is not available.
pub async fn promote_forced(
    net: &dyn Network,
    timing: &Timing,
    topics: &[String],
) -> Result<Vec<Promoted>, Failure> {
    let mut clusters = Clusters::new(net, timing);
    clusters
        .retry(async |it| force(&mut it.target, topics).await)
        .await
}

async fn force(target: &mut Client<'_>, topics: &[String]) -> Result<Vec<Promoted>, Failure> {
    let is_selected = |name: &str| {
        name != state::STATE_TOPIC && (topics.is_empty() || topics.iter().any(|it| it == name))
    };
    let view = View::read(target, is_selected).await?;
    let mut state = State::read(target, Parts::All).await?;
    let (mut decided, pending) = select(&view, &state, topics)?;
    if topics.is_empty() {
        check_one_source(&view, &state, &pending)?;
    }
    note_unbound(target, &view, &mut state, &pending).await?;
    switch_copies(target, &view, &state, &pending, MirrorState::ReadOnly).await?;
    let (mut changes, mut aborted) = (Vec::new(), BTreeMap::new());
    for name in pending {
        let closed = close(&target.context, &view.topology.routes(&name)?).await?;
        let id = view.topology.topics[&name].id;
        let promotion = Promotion {
            retention: retention_of(&view, &state, &name)?,
            ends: closed.iter().map(|(before, _)| *before).collect(),
            is_forced: true,
            is_complete: false,
        };
        changes.push(Change::set(Key::Promotion(id), &promotion));
        aborted.insert(
            id,
            closed.iter().map(|(before, after)| after - before).sum(),
        );
        decided.push((name, id, promotion));
    }
    state::write(target, &changes).await?;
    let mut promoted = complete(target, &view, decided.clone()).await?;
    if topics.is_empty() {
        let others = state.obstacles.keys().map(|it| Arc::from(it.as_str()));
        let others = others.filter(|name| promoted.iter().all(|it| it.name != *name));
        report_left_out(
            &target.context,
            "they were not being copied",
            others.collect(),
        );
    }
    let now_ms = target.context.net.wall_ms();
    for (topic, (_, id, promotion)) in promoted.iter_mut().zip(decided) {
        if promotion.is_forced {
            let aborted = aborted.get(&id).copied();
            topic
                .notes
                .extend(possible_losses(&state, id, &topic.ends, aborted, now_ms));
            topic.notes.extend(outdated_groups(&state, id));
            topic
                .notes
                .extend(retention_note(&view, &topic.name, &promotion));
        }
    }
    Ok(promoted)
}

/// Returns the retention that a copy gets back. It keeps one that its operator has set.
fn retention_of(view: &View, state: &State, name: &str) -> Result<Configs, Failure> {
    if !is_suspended(&view.configs_of(name)?.values) {
        return Ok(Configs::new());
    }
    let id = view.topology.topics[name].id;
    Ok(state.bindings[&id].retention.clone())
}

fn retention_note(view: &View, name: &str, promotion: &Promotion) -> Option<String> {
    let retention = &promotion.retention;
    if retention.is_empty() || is_suspended(retention) {
        let note = "the original's retention is unknown; set retention.ms and retention.bytes";
        return is_suspended(&view.configs_of(name).ok()?.values).then(|| note.to_owned());
    }
    let values = some_of(retention.iter().map(|(key, it)| format!("{key}={it}")));
    Some(format!(
        "retention applies now, also to unread records: {values}"
    ))
}

/// Fails for copies of several clusters, because it is not known which of those is lost.
fn check_one_source(view: &View, state: &State, names: &[Arc<str>]) -> Result<(), Failure> {
    let mut by_source = BTreeMap::<&str, Vec<&str>>::new();
    for name in names {
        let binding = state.bindings.get(&view.topology.topics[name].id);
        if let Some(binding) = binding.filter(|it| it.cluster_id != UNKNOWN_CLUSTER) {
            by_source.entry(&binding.cluster_id).or_default().push(name);
        }
    }
    if by_source.len() <= 1 {
        return Ok(());
    }
    let lines = by_source
        .iter()
        .map(|(id, names)| format!("\n  cluster {id}: {}", names.join(" ")));
    Err(Failure::failed(format!(
        "the copies have several sources; instead of --all, name the topics of the lost one:{}",
        String::from_iter(lines)
    )))
}

/// Binds the copies that no mirror has bound yet to an unknown source. Once they are `read-only`,
/// nothing else would show a repeated command that they are copies.
async fn note_unbound(
    target: &mut Client<'_>,
    view: &View,
    state: &mut State,
    names: &[Arc<str>],
) -> Result<(), Failure> {
    let unknown = Binding {
        cluster_id: UNKNOWN_CLUSTER.to_owned(),
        topic_id: Uuid::nil(),
        keep: false,
        was_compacted: false,
        retention: Configs::new(),
    };
    let ids = names.iter().map(|name| view.topology.topics[name].id);
    let unbound = ids.filter(|id| !state.bindings.contains_key(id));
    let changes = unbound
        .map(|id| Change::set(Key::Binding(id), &unknown))
        .collect();
    state.write(target, changes).await
}

/// Returns the topics whose promotions are stored, and the names of the other copies.
fn select(
    view: &View,
    state: &State,
    topics: &[String],
) -> Result<(Vec<Decided>, Vec<Arc<str>>), Failure> {
    let mut names = BTreeSet::from_iter(topics.iter().map(|it| Arc::from(it.as_str())));
    if topics.is_empty() {
        let is_copy = |(name, topic): &(&Arc<str>, &Topic)| {
            let configs = view.configs_of(name);
            state.bindings.contains_key(&topic.id)
                || configs.is_ok_and(|it| it.state == MirrorState::Mirroring)
        };
        names.extend(
            view.topology
                .topics
                .iter()
                .filter(is_copy)
                .map(|it| it.0.clone()),
        );
    }
    let (mut decided, mut pending) = (Vec::new(), Vec::new());
    for name in names {
        let id = view.topology.topic(&name)?.id;
        let no_copy = Failure::failed(format!("{name} is no copy that could be promoted"));
        if &*name == state::STATE_TOPIC {
            return Err(no_copy);
        }
        match (view.configs_of(&name)?.state, state.promotions.get(&id)) {
            (MirrorState::Mirroring, _) => pending.push(name),
            (_, Some(promotion)) => decided.push((name, id, promotion.clone())),
            (MirrorState::ReadOnly, None) if state.bindings.contains_key(&id) => pending.push(name),
            _ if topics.is_empty() => {}
            _ => return Err(no_copy),
        }
    }
    match decided.is_empty() && pending.is_empty() {
        true => Err(Failure::failed("the target has no copies")),
        false => Ok((decided, pending)),
    }
}

/// Names the groups whose offsets have stopped following the source without `move_group`.
fn outdated_groups(state: &State, id: Uuid) -> Option<String> {
    let groups = state
        .moved_groups
        .keys()
        .filter(|it| state.has_moved(it, id) == Some(false));
    let names = some_of(groups.map(|it| Quoted(it)));
    let note = "the offsets of these groups were not copied after they were used on the target";
    (!names.is_empty()).then(|| format!("{note}: {names}"))
}

/// Describes what a topic that was promoted without its source may lack.
fn possible_losses(
    state: &State,
    id: Uuid,
    ends: &[i64],
    aborted: Option<i64>,
    now_ms: i64,
) -> Vec<String> {
    let checkpoints = (0..)
        .zip(ends)
        .filter_map(|(index, end)| Some((index, *end, state.checkpoints.get(&(id, index))?)));
    let behind = checkpoints
        .clone()
        .filter(|(_, end, it)| it.source_end > *end);
    let mut notes = Vec::from_iter(behind.map(|(index, end, it)| {
        format!(
            "partition {index} is missing at least offsets {end} to {}",
            it.source_end - 1
        )
    }));
    notes.push(match state.progress.get(&id).and_then(|it| it.contact_ms) {
        Some(contact_ms) => format!(
            "records may be missing that the source has received since the mirror last saw it, \
             {} s ago",
            (now_ms - contact_ms).max(0) / 1000
        ),
        None => "any records may be missing: no mirror has reported on the source".to_owned(),
    });
    // An interrupted command may have aborted transactions before this one counted them.
    let count = aborted
        .filter(|it| *it > 0)
        .map(|it| format!(" ({it} in all partitions)"));
    notes.push(format!(
        "transactions that were open are aborted{}, although the source may have committed them; \
         a transaction may be complete in one partition and missing in another",
        count.unwrap_or_default()
    ));
    let gaps = Vec::from_iter(checkpoints.filter(|it| it.2.has_gap).map(|it| it.0));
    notes.extend((!gaps.is_empty()).then(|| {
        format!(
            "deleted keys may be back in these unverified partitions: {}",
            some_of(gaps)
        )
    }));
    notes.extend(
        state
            .stops
            .get(&id)
            .map(|reason| format!("the copy was stopped: {reason}")),
    );
    notes.extend(
        state
            .bindings
            .get(&id)
            .filter(|it| it.keep)
            .map(|_| backup_note()),
    );
    notes
}
