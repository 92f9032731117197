//! `mirror check`: finds what would not work, and changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::RunOptions;
use crate::access::{self, Grant, Grants, Kind};
use crate::batches::Reader;
use crate::configs::{BrokerConfigs, Described, NewTopic, create_topics};
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::groups::offsets_by_group;
use crate::later_writes::later_writes;
use crate::network::Network;
use crate::options::is_internal;
use crate::partitions::{Bound, all_offsets};
use crate::permissions::{self, ON_COPIES, ON_STATE_TOPIC, TO_COMMIT, TO_DELETE_OFFSETS};
use crate::readiness::{Readiness, Severity};
use crate::routing::{Client, Route};
use crate::selection::add_hidden;
use crate::state::{STATE_TOPIC, TopicState, state_topic};
use crate::tasks::{Context, about, is_unsupported, millis, some_of};
use crate::tiering::lacks_store;
use crate::topics::check_state;
use thalweg_access::acl::{CLUSTER_NAME, Operation, ResourceType};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_base::limits::BATCH_BYTES_MAX;

/// The `delete.retention.ms` below which a short pause of the mirror can miss a tombstone.
const SHORT_DELETE_RETENTION_MS: i64 = 3_600_000;

const SUPER_USERS: &str = "super.users and allow.everyone.if.no.acl.found are not copied; see the \
    source's configuration, and set them on the target";

#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    /// The selected topics, and their partitions and offsets.
    pub topics: usize,
    pub partitions: usize,
    pub offsets: i64,
    pub groups: usize,
    /// What would not be copied, or would keep a topic from being promoted.
    pub problems: Vec<String>,
    /// What the operator must know or do.
    pub warnings: Vec<String>,
}

/// Checks both clusters for a `run` with these options, and for the promotion after it. Without
/// `--topics` and `--exclude`, it takes those of the last runs.
///
/// # Errors
/// A cluster cannot be read at all.
pub async fn check(net: &dyn Network, options: &RunOptions) -> Result<CheckReport, Failure> {
    let mut clusters = Clusters::new(net, &options.timing);
    let mut report = CheckReport::default();
    let (situation, selected) = report.select(&mut clusters, options).await?;
    let mut names = selected.clone();
    names.retain(|it| situation.source.topology.topics.contains_key(it));
    let new = report
        .check_topics(&clusters, &situation, &names, options.keep)
        .await;
    // A prefix stands for hidden topics, which are neither counted nor looked up on the target.
    let listed = Vec::from_iter(names.iter().map(|it| &**it).filter(|it| !it.ends_with('*')));
    report.topics = listed.len();
    let sides = [&situation.source.topology, &situation.target.topology];
    report.note(options.topics.check_names(sides));
    report.problems.extend(names.is_empty().then(|| {
        "the source has no selected topic that the mirror's user may describe".to_owned()
    }));
    let created = clusters
        .retry(async |it| create_topics(&mut it.target, &new, true).await)
        .await;
    let failures = created
        .unwrap_or_else(|failure| vec![Err(failure)])
        .into_iter();
    report
        .problems
        .extend(failures.filter_map(Result::err).map(|it| it.message));
    let target = &mut clusters.target;
    report.note_all(permissions::on_topics(target, &listed, &ON_COPIES).await);
    report.note_all(permissions::on_topics(target, &[STATE_TOPIC], &ON_STATE_TOPIC).await);
    if !options.skips_groups {
        let checked = report.check_groups(target, &situation, &names).await;
        report.note_all(checked);
    }
    report
        .check_promotion(&mut clusters, &situation, &selected, options)
        .await;
    if !options.skips_acls {
        let mut copied = names.clone();
        let is_promoted = |it: KnownCopy<'_>| it.current_promotion().is_some();
        copied.retain(|it| !situation.copy(it).is_ok_and(is_promoted));
        let read =
            async |it: &mut Clusters<'_>| access::exposures_in(it, &situation, &copied).await;
        let exposures = clusters.retry(read).await.unwrap_or_else(|it| vec![it]);
        report
            .problems
            .extend(exposures.into_iter().map(|it| it.message));
    }
    let checked = report
        .check_access(&mut clusters, &situation, options)
        .await;
    report.note(checked);
    let checked = report.check_users(&mut clusters).await;
    report.warnings.extend(
        checked
            .err()
            .map(|it| format!("users were not checked: {}", it.message)),
    );
    let mut seen = BTreeSet::new();
    report.problems.retain(|it| seen.insert(it.clone()));
    Ok(report)
}

impl CheckReport {
    fn note(&mut self, result: Result<(), Failure>) {
        self.problems.extend(result.err().map(|it| it.message));
    }

    fn note_all(&mut self, problems: Result<Vec<String>, Failure>) {
        self.problems
            .extend(problems.unwrap_or_else(|it| vec![it.message]));
    }

    /// Reads both clusters, and returns the selected topics and copies. It warns of the others.
    async fn select(
        &mut self,
        clusters: &mut Clusters<'_>,
        options: &RunOptions,
    ) -> Result<(Situation, Vec<Arc<str>>), Failure> {
        let context = clusters.context;
        let mut situation = match clusters.retry(async |it| it.read(&[]).await).await {
            Ok(situation) => situation,
            Err(failure) => {
                self.problems.push(failure.message);
                clusters.read_without_state(&[]).await?
            }
        };
        let is_given =
            options.topics.patterns != [None, None] || situation.selected.current.is_empty();
        let known = if is_given {
            &options.topics.probes[..]
        } else {
            &[]
        };
        let source = &mut situation.source.topology;
        let add = async || add_hidden(&mut clusters.source, source, known.to_vec(), |_| true).await;
        context.retry(add).await?;
        let mut names = situation.names_or_selected(&[]);
        let topics = &situation.source.topology.topics;
        if is_given {
            situation.selected.current = vec![options.topics.clone()];
            let all = topics.keys().cloned().chain(situation.names_or_all(&[]));
            names = Vec::from_iter(BTreeSet::from_iter(all));
            names.retain(|it| options.topics.contains(it));
        }
        let others = topics.keys().filter(|it| !is_internal(it));
        let others = some_of(others.filter(|it| names.binary_search(it).is_err()));
        if !others.is_empty() {
            self.warnings
                .push(format!("these topics are not selected: {others}"));
        }
        let abandoned = some_of(
            names
                .iter()
                .filter(|it| is_abandoned(&context, &situation, it)),
        );
        if !abandoned.is_empty() {
            self.warnings.push(format!(
                "no `run` copies these topics now, so `promote` refuses them if they get more \
                 records; select them again, or delete their copies on the target: {abandoned}"
            ));
        }
        Ok((situation, names))
    }

    /// Adds what `promote` would refuse or report once the producers have stopped.
    async fn check_promotion(
        &mut self,
        clusters: &mut Clusters<'_>,
        situation: &Situation,
        names: &[Arc<str>],
        options: &RunOptions,
    ) {
        let mut readiness = Readiness::new(clusters.context, options);
        readiness
            .assess_with_retries(clusters, situation, names)
            .await;
        let has_run = !situation.names_or_all(&[]).is_empty();
        for (_, severity, failure) in readiness.found.obstacles() {
            if severity >= Severity::Unknown {
                self.problems.push(failure.message.clone());
            } else if severity == Severity::Uncopied && has_run {
                self.warnings.push(failure.message.clone());
            }
        }
        for (name, note) in &readiness.found.notes {
            self.warnings.push(format!("{name}: {note}"));
        }
        self.warnings.append(&mut readiness.found.warnings);
        let views = [&situation.source, &situation.target];
        for (_, failure) in later_writes(clusters.context, views, &situation.state, names).await {
            self.problems.push(failure.message);
        }
    }

    /// Checks the source's topics, and returns those that would be created on the target.
    async fn check_topics(
        &mut self,
        clusters: &Clusters<'_>,
        situation: &Situation,
        names: &[Arc<str>],
        keep: bool,
    ) -> Vec<NewTopic> {
        let (context, target) = (clusters.context, &situation.target.topology);
        let brokers = BrokerConfigs::read(&clusters.target, target).await;
        let bytes_max = (brokers.request_bytes_max)
            .unwrap_or(usize::MAX)
            .min(BATCH_BYTES_MAX.as_usize());
        let mut new = Vec::from_iter((!target.topics.contains_key(STATE_TOPIC)).then(state_topic));
        let mut succeeded_at = context.now();
        for (position, name) in names.iter().enumerate() {
            if let Ok(configs) = situation.source.configs_of(name) {
                self.check_configs(name, configs, bytes_max);
                let is_untiered = configs.tiering.is_enabled && !brokers.has_store;
                self.warnings.extend(is_untiered.then(|| lacks_store(name)));
            }
            let problems = self.problems.len();
            let checked = self.check_topic(context, situation, name, keep).await;
            self.note(checked.map(|topic| new.extend(topic)));
            let rest = &names[position + 1..];
            if self.problems.len() == problems {
                succeeded_at = context.now();
            } else if context.now() > succeeded_at + context.timing.command && !rest.is_empty() {
                self.problems
                    .push(format!("not checked within --timeout: {}", some_of(rest)));
                break;
            }
        }
        new
    }

    /// Checks a topic of the source, and returns the copy that would be created.
    async fn check_topic(
        &mut self,
        context: Context<'_>,
        situation: &Situation,
        name: &Arc<str>,
        keep: bool,
    ) -> Result<Option<NewTopic>, Failure> {
        let configs = situation.source.configs_of(name)?;
        let routes = situation.source.topology.routes(name)?;
        self.partitions += routes.len();
        let checked = self.check_records(context, &routes).await;
        self.note(checked);
        if !situation.target.topology.topics.contains_key(name) {
            return Ok(Some(NewTopic {
                name: name.clone(),
                partitions: routes.len() as i32,
                configs: configs.for_new_copy(keep),
            }));
        }
        if let Ok(copy) = situation.copy(name) {
            check_state(copy.configs.state, copy.promotion).map_err(|it| about(name, it))?;
            let waiting = situation.reported(copy.id, TopicState::Waiting);
            if let Some(reason) = waiting.filter(|_| copy.promotion.is_none()) {
                self.warnings
                    .push(format!("{name}: the mirror last reported: {reason}"));
            }
        }
        Ok(None)
    }

    fn check_configs(&mut self, name: &str, configs: &Described, bytes_max: usize) {
        self.warnings.extend(configs.remarks(name));
        if configs
            .number("max.message.bytes")
            .is_some_and(|it| it > bytes_max as i64)
        {
            self.warnings.push(format!(
                "{name}: max.message.bytes permits a batch above {bytes_max} bytes, which would \
                 stop the copy"
            ));
        }
        let short = configs
            .number("delete.retention.ms")
            .filter(|it| *it < SHORT_DELETE_RETENTION_MS);
        if let Some(millis) = short.filter(|_| configs.is_compacted()) {
            self.warnings.push(format!(
                "{name}: delete.retention.ms is {millis}; a copy that is further behind can miss \
                 a tombstone, and is then stopped"
            ));
        }
    }

    /// Reads the oldest batch of each partition, where old formats are.
    async fn check_records(
        &mut self,
        context: Context<'_>,
        routes: &[Route],
    ) -> Result<(), Failure> {
        let starts = all_offsets(&context, routes, Bound::LogStart).await?;
        let ends = all_offsets(&context, routes, Bound::HighWatermark).await?;
        for ((route, start), end) in routes.iter().zip(starts).zip(ends) {
            self.offsets += end - start;
            let mut reader = Reader::new(context, route.clone(), start..end.min(start + 1));
            // An empty partition is fetched too, to show that it may be read.
            reader.fetch_more().await?;
            reader.end = end;
            reader.fill().await?;
        }
        Ok(())
    }

    /// Returns the permissions that are missing to commit the offsets in `names` on the target.
    async fn check_groups(
        &mut self,
        target: &mut Client<'_>,
        situation: &Situation,
        names: &[Arc<str>],
    ) -> Result<Vec<String>, Failure> {
        let context = target.context;
        let read = async || offsets_by_group(&context, &situation.source.topology).await;
        let mut groups = context.retry(read).await?;
        self.groups = groups.len();
        groups.retain(|_, offsets| offsets.keys().any(|it| names.binary_search(&it.0).is_ok()));
        let groups = Vec::from_iter(groups.keys().map(|it| &*it.0));
        let missing = permissions::on_groups(target, &groups, TO_DELETE_OFFSETS).await?;
        self.warnings.extend(missing);
        permissions::on_groups(target, &groups, TO_COMMIT).await
    }

    async fn check_access(
        &mut self,
        clusters: &mut Clusters<'_>,
        situation: &Situation,
        options: &RunOptions,
    ) -> Result<(), Failure> {
        let mut needs = vec![(Operation::ClusterAction, "to append records")];
        if !options.skips_groups {
            needs.push((Operation::Describe, "to see which groups have members"));
        }
        for kind in Kind::selected(options) {
            let described = access::describe(&mut clusters.source, kind).await;
            let described = described.unwrap_or_else(|failure| {
                self.problems.push(failure.message);
                None
            });
            let Some(mut grants) = described else {
                continue;
            };
            self.warnings
                .extend(access::remove_uncopied(&mut grants, &BTreeSet::new()));
            grants.retain(|it: &Grant, _| it.is_copied(|name| situation.selected.requires(name)));
            if kind == Kind::Acls {
                self.warnings.push(SUPER_USERS.to_owned());
            }
            if grants.is_empty() {
                continue;
            }
            match access::describe(&mut clusters.target, kind).await {
                // `exposures_in` has reported a target without an authorizer.
                Ok(None) => {}
                Ok(Some(present)) => {
                    self.warnings.extend(first_cluster_acl(&grants, &present));
                    let refused = access::set(&mut clusters.target, &grants, true).await?;
                    refused.into_iter().for_each(|it| self.note(Err(it)));
                }
                Err(failure) => self.problems.push(failure.message),
            }
            needs.extend((kind == Kind::Acls).then_some((Operation::Alter, "to create ACLs")));
        }
        self.note_all(permissions::on_cluster(&mut clusters.target, &needs).await);
        Ok(())
    }

    /// Lists the users that need a password on the target, because no API returns SCRAM keys.
    async fn check_users(&mut self, clusters: &mut Clusters<'_>) -> Result<(), Failure> {
        let source = scram_users(&mut clusters.source).await?;
        if source.is_empty() {
            return Ok(());
        }
        let target = scram_users(&mut clusters.target).await?;
        let missing = Vec::from_iter(source.difference(&target).map(|it| Quoted(it).to_string()));
        self.warnings.extend((!missing.is_empty()).then(|| format!(
            "passwords cannot be copied; add these users to the target with `thalweg user add`: {}",
            missing.join(", ")
        )));
        Ok(())
    }
}

/// Warns of an ACL that would end the effect of `allow.everyone.if.no.acl.found` on the cluster.
fn first_cluster_acl(copied: &Grants, present: &Grants) -> Option<String> {
    let has_one = |all: &Grants| {
        all.keys()
            .any(|it| it.covers(ResourceType::Cluster, CLUSTER_NAME))
    };
    let warning = "the target will get its first ACL on the cluster; unless the mirror's user is a \
                   super user there, grant it its permissions first";
    (has_one(copied) && !has_one(present)).then(|| warning.to_owned())
}

async fn scram_users(client: &mut Client<'_>) -> Result<BTreeSet<String>, Failure> {
    match client.describe_users().await {
        Err(failure) if is_unsupported(&failure) => {
            Err(Failure::failed("Kafka lists its users from version 2.7 on"))
        }
        users => users,
    }
}

/// Returns whether a topic has an unpromoted copy on which no `run` has reported recently.
fn is_abandoned(context: &Context<'_>, situation: &Situation, name: &str) -> bool {
    let Ok(copy) = situation.copy(name) else {
        return false;
    };
    let stale_ms = context.net.wall_ms() - millis(context.timing.stale) as i64;
    let progress = situation.state.progress.get(&copy.id);
    copy.current_promotion().is_none() && progress.is_some_and(|it| it.time_ms < stale_ms)
}
