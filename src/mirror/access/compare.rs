//! Compares the ACLs and quotas of both sides, for `verify` and `promote`.

use std::sync::Arc;

use super::{Grant, Kind, Resources, created_for, describe, no_authorizer, plan, remove_uncopied};
use crate::Verdict;
use crate::copies::{Clusters, Situation};
use crate::tasks::some_of;
use thalweg_access::acl::ResourceType;
use thalweg_base::failure::Failure;

/// Fails if a change to the ACLs of these topics has yet to be copied, or to any other ACL if they
/// are the last copies. After the promotion it would never be.
pub async fn check_access_copied(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    copies: &[Arc<str>],
) -> Result<(), Failure> {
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
    let Some(target) = describe(&mut clusters.target, Kind::Acls).await? else {
        let failure = || {
            Failure::failed(format!(
                "{}; enable it, or use --skip acls",
                no_authorizer()
            ))
        };
        return source
            .keys()
            .find(is_due)
            .map_or(Ok(()), |_| Err(failure()));
    };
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
    let Some(target) = target else {
        verdict.differences.push(no_authorizer());
        return Ok(());
    };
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
