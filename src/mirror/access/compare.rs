//! Compares the ACLs and quotas of both sides, for `verify` and `promote`.

use std::sync::Arc;

use super::{Grant, Kind, Readers, Resources, created_for, describe, plan, remove_uncopied};
use crate::Verdict;
use crate::copies::{Clusters, Situation};
use crate::tasks::{fail_with_all, some_of};
use thalweg_access::acl::ResourceType;
use thalweg_base::failure::Failure;

/// Returns why more users could read the copies of these topics than their originals.
pub async fn exposures_in(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    topics: &[Arc<str>],
) -> Result<Vec<Failure>, Failure> {
    let views = [&situation.source.topology, &situation.target.topology];
    let created = created_for(
        &situation.state,
        &situation.source.topology.cluster_id,
        Kind::Acls,
    );
    let clients = [&mut clusters.source, &mut clusters.target];
    let readers = Readers::read(clients, views, &created).await?;
    let topics = topics.iter().map(|it| &**it);
    Ok(readers.map_or(Vec::new(), |it| it.obstacles(topics)))
}

/// Fails if these topics are less protected than on the source, or if a change to their ACLs has
/// yet to be copied, or to any other ACL if they are the last copies. After the promotion it would
/// never be.
pub async fn check_access_copied(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    copies: &[Arc<str>],
) -> Result<(), Failure> {
    fail_with_all(&exposures_in(clusters, situation, copies).await?)?;
    let (state, cluster_id) = (&situation.state, &situation.source.topology.cluster_id);
    let Some(mut source) = describe(&mut clusters.source, Kind::Acls).await? else {
        return Ok(());
    };
    let created = created_for(state, cluster_id, Kind::Acls);
    remove_uncopied(&mut source, &created);
    let are_last = situation.unpromoted_count() <= copies.len();
    let resources = Resources::of(state, &situation.target.topology);
    let is_due = |grant: &&Grant| {
        let is_followed = || !(created.contains(grant) && resources.has_moved(grant));
        copies
            .iter()
            .any(|it| grant.covers(ResourceType::Topic, it))
            || are_last && grant.is_shared() && is_followed()
    };
    let target = describe(&mut clusters.target, Kind::Acls).await?;
    let target = target.unwrap_or_default();
    let plan = plan(&source, &target, &created);
    let revoked = plan.remove.iter().filter(|it| target.contains_key(it));
    let changed = some_of(plan.set.keys().chain(revoked).filter(is_due));
    match changed.is_empty() {
        true => Ok(()),
        false => Err(Failure::try_again(format!(
            "only one side has {changed}; `thalweg mirror run` must copy that change, or use \
             --skip acls"
        ))),
    }
}

/// Adds the grants of one kind to the verdict, without the ACLs of other topics than `topics`.
pub async fn compare_access(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    kind: Kind,
    topics: &[Arc<str>],
    verdict: &mut Verdict,
) -> Result<(), Failure> {
    if kind == Kind::Acls {
        let read = async |it: &mut Clusters<'_>| exposures_in(it, situation, topics).await;
        let exposures = clusters.retry(read).await?.into_iter();
        verdict.differences.extend(exposures.map(|it| it.message));
    }
    let source = clusters
        .retry(async |it| describe(&mut it.source, kind).await)
        .await?;
    let mut source = source.unwrap_or_default();
    let created = created_for(
        &situation.state,
        &situation.source.topology.cluster_id,
        kind,
    );
    verdict.notes.extend(remove_uncopied(&mut source, &created));
    let is_named = |name: &str| topics.iter().any(|it| &**it == name);
    let omitted = source
        .extract_if(.., |it, _| !it.is_copied(is_named))
        .count();
    let note = format!("{omitted} ACLs of other topics were not compared");
    verdict.notes.extend((omitted > 0).then_some(note));
    if source.is_empty() && created.is_empty() {
        return Ok(());
    }
    let target = clusters
        .retry(async |it| describe(&mut it.target, kind).await)
        .await?;
    let target = target.unwrap_or_default();
    for (grant, value) in &source {
        match target.get(grant) {
            Some(present) if present == value => verdict.equal += 1,
            Some(present) => verdict
                .differences
                .push(format!("{grant} is {present}, not {value}")),
            None => verdict
                .differences
                .push(format!("the target lacks {grant}")),
        }
    }
    let resources = Resources::of(&situation.state, &situation.target.topology);
    for grant in target
        .keys()
        .filter(|it| !source.contains_key(it) && it.is_copied(is_named))
    {
        let list = match created.contains(grant) && !resources.has_moved(grant) {
            true => &mut verdict.differences,
            false => &mut verdict.notes,
        };
        list.push(format!("only the target has {grant}"));
    }
    Ok(())
}
