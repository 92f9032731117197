//! `mirror restart`: deletes a stopped copy, so that `run` copies the topic again.

use crate::copies::{Clusters, KnownCopy, Situation};
use crate::groups::{Listing, fetch_offsets};
use crate::network::Network;
use crate::partitions::{Bound, all_offsets};
use crate::readiness::{Readiness, Severity};
use crate::state::{self, Change, Key};
use crate::tasks::{about, some_of};
use crate::{RunOptions, Timing};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

const AWAIT_STOP: &str = "leave `thalweg mirror run` running, which stops a copy that differs";
const SAVE_OFFSETS: &str = "unless `thalweg mirror move-group --back` has returned them first";

/// Deletes stopped copies, and returns what was deleted. Without `is_confirmed` it deletes nothing,
/// and returns what would be.
///
/// # Errors
/// A topic is no stopped copy, is a backup, or cannot be copied again.
pub async fn restart(
    net: &dyn Network,
    timing: &Timing,
    topics: &[String],
    is_confirmed: bool,
) -> Result<Vec<String>, Failure> {
    let mut clusters = Clusters::new(net, timing);
    let (deletions, lines) = clusters.retry(async |it| plan(it, topics).await).await?;
    for (name, id, partitions) in deletions.into_iter().filter(|_| is_confirmed) {
        clusters
            .retry(async |it| it.target.delete_topic(&name, id).await)
            .await?;
        let checkpoints = (0..partitions).map(|index| Key::Checkpoint(id, index));
        let keys = checkpoints.chain([Key::Binding(id), Key::Stop(id), Key::Progress(id)]);
        let changes = Vec::from_iter(keys.map(Change::remove));
        clusters
            .retry(async |it| state::write(&mut it.target, &changes).await)
            .await?;
    }
    Ok(lines)
}

/// The name, id and partition count of each topic to delete.
type Deletions = Vec<(String, uuid::Uuid, i32)>;

async fn plan(
    clusters: &mut Clusters<'_>,
    topics: &[String],
) -> Result<(Deletions, Vec<String>), Failure> {
    let situation = clusters.read(topics).await?;
    let (mut deletions, mut lines) = (Vec::new(), Vec::new());
    for name in topics {
        let copy = situation.copy(name)?;
        let reason = check_stopped(clusters, &situation, &copy).await?;
        lines.push(format!(
            "{name}: the target's copy, which is stopped because {reason}"
        ));
        deletions.push((
            name.clone(),
            copy.id,
            situation.target.topology.topic(name)?.partition_count(),
        ));
    }
    let listing = Listing::read(&clusters.context, &situation.target.topology).await;
    for group in listing.groups.values() {
        if !group.has_members && !situation.state.moved_groups.contains_key(&group.name) {
            continue;
        }
        let offsets = fetch_offsets(&clusters.context, &[group], false)
            .await
            .remove(0)?;
        let read = topics
            .iter()
            .filter(|name| offsets.keys().any(|it| &*it.0 == *name));
        let (name, read) = (Quoted(&group.name), Vec::from_iter(read));
        if !read.is_empty() && group.has_members {
            let topics = some_of(read);
            return Err(Failure::failed(format!(
                "the group {name} reads {topics} on the target; stop it"
            )));
        }
        lines.extend(read.iter().map(|topic| {
            format!("{topic}: the offsets of the moved group {name}, {SAVE_OFFSETS}")
        }));
    }
    listing.failure.map_or(Ok((deletions, lines)), Err)
}

/// Returns why a copy is stopped, if it may be deleted.
async fn check_stopped(
    clusters: &Clusters<'_>,
    situation: &Situation,
    copy: &KnownCopy<'_>,
) -> Result<String, Failure> {
    let name = &copy.name;
    let refuse = |why: &str| Err(Failure::failed(format!("{name} is not deleted: {why}")));
    if copy.configs.state != MirrorState::Mirroring || copy.promotion.is_some() {
        return refuse("it is promoted, or its promotion has begun");
    }
    if copy.binding.keep {
        return refuse("it is a backup. If its records may go, use `thalweg topic delete`");
    }
    if !situation.source.topology.topics.contains_key(name) {
        return refuse("the source no longer has it, so it is the last copy");
    }
    // The source must be able to serve every partition.
    let routes = situation.source.topology.routes(name)?;
    all_offsets(&clusters.context, &routes, Bound::HighWatermark).await?;
    let reported = situation.stop_of(copy.id).cloned();
    if let Some(reason) = situation.divergence(copy).or(reported) {
        return Ok(reason);
    }
    let options = RunOptions::default();
    let mut readiness = Readiness::new(clusters.context, &options);
    readiness
        .assess_copies(situation, std::slice::from_ref(name))
        .await;
    match readiness.found.obstacles().max_by_key(|it| it.1) {
        Some((_, Severity::Different, failure)) => {
            let diverged = readiness.found.diverged.get(name);
            return Ok(diverged.unwrap_or(&failure.message).clone());
        }
        Some((_, Severity::Unknown | Severity::Uncopied, failure)) => {
            return Err(about(AWAIT_STOP, failure.clone()));
        }
        Some((_, Severity::Lasting | Severity::Outdated, failure)) => return Err(failure.clone()),
        Some((_, Severity::Traffic, _)) | None => {}
    }
    refuse("its copy is not stopped. To copy it again all the same, use `thalweg topic delete`")
}
