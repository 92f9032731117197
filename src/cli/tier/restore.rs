//! `thalweg tier restore`: creates a topic with `mirror.state=mirroring`, copies its partitions,
//! and then lets producers in. That state tells a later run that the restore is incomplete.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde_json::json;

use super::Restore;
use super::catalog::{Catalog, StoredPartition, StoredTopic, offsets};
use super::copy::{Attempt, Progress};
use super::reader::UNCOVERED;
use crate::table::Table;
use crate::{Failure, hint};
use thalweg_client::admin::TopicCounts;
use thalweg_client::admin::configs::{Changes, ConfigResource, TOPIC};
use thalweg_client::nonblocking::network::Side;
use thalweg_client::nonblocking::routing::Client;
use thalweg_client::nonblocking::tasks::{Context, some_of};
use thalweg_client::nonblocking::{Driver, Timing};
use thalweg_client::{Connector, RetryPolicy, lock, requests, shown};
use thalweg_log::TierId;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

/// The partitions that are copied at a time. Each holds one object and one append in memory.
const PARALLEL_COPIES: usize = 4;
/// The configs of the new topic. The broker's defaults would delete old records at once.
const KEEP_ALL: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

struct Job<'a> {
    options: &'a Restore,
    catalog: &'a Catalog,
    connector: &'a Connector,
    stored: &'a StoredTopic,
    /// The new topic.
    name: &'a str,
}

type Step = fn(&Attempt<'_>, &mut Progress) -> Result<(), Failure>;

pub(super) fn run(
    options: &Restore,
    catalog: &Catalog,
    connector: &Connector,
) -> Result<(), Failure> {
    let stored = &catalog.find(&options.topic, || incomplete_copy(options, connector))?;
    let name = options
        .to
        .as_ref()
        .or(stored.name.as_ref())
        .ok_or_else(|| {
            Failure::failed("no object with the topic's name can be read; name it with --to")
        })?;
    let job = Job {
        options,
        catalog,
        connector,
        stored,
        name,
    };
    job.check_listing()?;
    if !job.create_topic()? {
        job.for_each_partition(|attempt, _| attempt.check_continues())?;
        hint(&format!("Continuing the restore of {name}."));
    }
    let copied = job.for_each_partition(|attempt, progress| attempt.run(progress))?;
    job.admit_producers()?;
    job.report(&copied)
}

/// Returns the tier id under which an interrupted restore has itself begun to move records.
fn incomplete_copy(options: &Restore, connector: &Connector) -> Result<Option<TierId>, Failure> {
    let name = options.to.as_ref().unwrap_or(&options.topic);
    let driver = driver(options, connector);
    let topology =
        driver.block_on(Client::new(context(&driver), Side::Target).topology_of(&[name]))?;
    if !topology.topics.contains_key(name.as_str()) || !is_mirroring(options, connector, name)? {
        return Ok(None);
    }
    // A topic that is created as a tiered one has its topic id as its tier id.
    let id = topology.topic(name)?.id;
    Ok(Some(TierId::from_bytes(id.into_bytes())))
}

fn is_mirroring(options: &Restore, connector: &Connector, topic: &str) -> Result<bool, Failure> {
    let admin = options.broker.admin(connector);
    let configs = admin.describe_configs(ConfigResource::Topic(topic))?;
    let found = configs.iter().find(|it| it.name.as_str() == MIRROR_STATE);
    Ok(found.and_then(|it| it.value.as_deref()) == Some(MirrorState::Mirroring.name()))
}

impl Job<'_> {
    /// Fails for what the listing shows already, before anything is changed.
    fn check_listing(&self) -> Result<(), Failure> {
        let partitions = || self.stored.partitions.iter();
        if partitions().all(|it| it.end() == 0) {
            let (url, id) = (&self.catalog.url, self.stored.id);
            return Err(Failure::failed(format!(
                "{url} has no objects of {id} to restore"
            )));
        }
        let missing = Vec::from_iter(partitions().flat_map(|partition| {
            let ranges = partition.uncovered();
            ranges.map(|it| format!("{} of partition {}", offsets(&it), partition.index))
        }));
        if missing.is_empty() || self.options.skip_missing {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "no object has the offsets {}; --skip-missing restores the rest",
            some_of(missing)
        )))
    }

    /// Creates the topic. Returns false if an interrupted restore may have done so.
    fn create_topic(&self) -> Result<bool, Failure> {
        let (options, name) = (self.options, shown(self.name));
        let needed = i32::try_from(self.stored.partition_count()).unwrap_or(i32::MAX);
        let partitions = options.partitions.unwrap_or(needed);
        if partitions < needed {
            let message = format!("--partitions: the bucket has {needed} partitions");
            return Err(Failure::usage(message));
        }
        let admin = options.broker.admin(self.connector);
        admin.connect()?;
        let driver = self.driver();
        let mut client = Client::new(context(&driver), Side::Target);
        let topology = driver.block_on(client.topology_of(&[self.name]))?;
        if !topology.topics.contains_key(self.name) {
            let mut configs = BTreeMap::from(KEEP_ALL.map(|it| (it.0.to_owned(), it.1.to_owned())));
            configs.extend(options.configs.iter().cloned());
            configs.extend([state(MirrorState::Mirroring)]);
            let counts = TopicCounts {
                partitions,
                replication_factor: options.replication_factor.unwrap_or(-1),
            };
            admin.create_topic(self.name, counts, &Vec::from_iter(configs))?;
            return Ok(true);
        }
        let is_mirroring = is_mirroring(options, self.connector, self.name)?;
        if is_mirroring && topology.topic(self.name)?.partition_count() >= needed {
            return Ok(false);
        }
        Err(Failure::failed(format!(
            "the topic {name} exists, and is not an incomplete restore; give another name with --to"
        )))
    }

    /// Runs `step` for each partition, and starts no further one after a failure.
    fn for_each_partition(&self, step: Step) -> Result<BTreeMap<u32, Progress>, Failure> {
        let waiting = Mutex::new(self.stored.partitions.iter());
        let results = Mutex::new(BTreeMap::new());
        let next = || lock(&waiting).next();
        let work = || {
            let driver = self.driver();
            while let Some(partition) = next() {
                let result = self.until_done(&driver, partition, step);
                if result.is_err() {
                    *lock(&waiting) = [].iter();
                }
                lock(&results).insert(partition.index, result);
            }
        };
        std::thread::scope(|scope| (0..PARALLEL_COPIES).for_each(|_| drop(scope.spawn(work))));
        let results = std::mem::take(&mut *lock(&results)).into_iter();
        results.map(|(index, it)| Ok((index, it?))).collect()
    }

    /// Repeats `step` at the partition's leader, until `--timeout` has passed without progress.
    fn until_done(
        &self,
        driver: &Driver,
        partition: &StoredPartition,
        step: Step,
    ) -> Result<Progress, Failure> {
        let mut client = Client::new(context(driver), Side::Target);
        let (mut progress, mut retry) =
            (Progress::default(), RetryPolicy::new(self.options.timeout));
        loop {
            let (end, topology) = (
                progress.end,
                driver.block_on(client.topology_of(&[self.name])),
            );
            let route = topology.and_then(|it| it.route(self.name, partition.index.cast_signed()));
            let result = route.and_then(|route| {
                let attempt = Attempt {
                    catalog: self.catalog,
                    partition,
                    driver,
                    context: context(driver),
                    route,
                    skips_missing: self.options.skip_missing,
                };
                step(&attempt, &mut progress)
            });
            let mut failure = match result {
                Ok(()) => return Ok(progress),
                Err(failure) if !failure.is_retriable() => return Err(failure),
                Err(failure) => failure,
            };
            if progress.end > end {
                retry.reset();
            }
            if !retry.is_retrying() {
                hint(&format!("Retrying: {}", failure.message));
            }
            let id = self.stored.id;
            failure.message += &format!("; run the command again to continue, for the id {id}");
            retry.wait(failure)?;
            client.switch_broker();
        }
    }

    /// Makes the topic writable, and waits until its leaders know that.
    fn admit_producers(&self) -> Result<(), Failure> {
        let (set, driver) = (&[state(MirrorState::None)], self.driver());
        let (admin, topic) = (self.options.broker.admin(self.connector), self.name);
        let changes = Changes { set, unset: &[] };
        RetryPolicy::new(self.options.timeout)
            .run(|| admin.alter_configs(ConfigResource::Topic(topic), changes))?;
        let mut client = Client::new(context(&driver), Side::Target);
        let mut check_leaders = async || {
            let routes = client.topology_of(&[topic]).await?.routes(topic)?;
            let leaders = BTreeMap::from_iter(routes.iter().map(|it| (&it.peer, it)));
            for (leader, route) in leaders {
                let request = requests::describe_configs(TOPIC, [topic], Some(&[MIRROR_STATE]));
                let response = client.context.call(leader, 1..=4, request).await?;
                let mut configs = response.results.iter().flat_map(|it| &it.configs);
                if configs.any(|it| it.value.as_deref() != Some(MirrorState::None.name())) {
                    let message = format!("{topic} is restored, but {route} refuses producers");
                    return Err(Failure::try_again(message));
                }
            }
            Ok(())
        };
        RetryPolicy::new(self.options.timeout).run(|| driver.block_on(check_leaders()))
    }

    fn report(&self, copied: &BTreeMap<u32, Progress>) -> Result<(), Failure> {
        let mut table = Table::new(&["PARTITION", "START", "END"]);
        let (mut notes, mut json) = (String::new(), Vec::new());
        for partition in &self.stored.partitions {
            let (index, start) = (partition.index, partition.start);
            let Progress { end, missing } = &copied[&index];
            table.row(vec![index.to_string(), start.to_string(), end.to_string()]);
            // A continued restore has not read all of them.
            let uncovered = partition.uncovered();
            let mut all = BTreeMap::from_iter(uncovered.map(|it| (it.start, (it.end, UNCOVERED))));
            all.extend(
                missing
                    .iter()
                    .map(|(first, it)| (*first, (it.0, it.1.as_str()))),
            );
            let mut ranges = Vec::new();
            for (start, (end, why)) in all {
                notes += &format!(
                    "\nPartition {index} lacks offsets {}: {why}.",
                    offsets(&(start..end))
                );
                ranges.push(json!({ "start": start, "end": end, "cause": why }));
            }
            json.push(json!({ "partition": index, "start": start, "end": end, "missing": ranges }));
        }
        let absent = (0..self.stored.partition_count()).filter(|it| !copied.contains_key(it));
        let absent = Vec::from_iter(absent);
        if !absent.is_empty() {
            notes += &format!("\nThese partitions have no objects: {}.", some_of(&absent));
        }
        if !(self.options.configs.iter()).any(|it| it.0.starts_with("retention.")) {
            notes += "\nIt keeps its records until you set retention.ms or retention.bytes.";
        }
        let (name, id) = (self.name, self.stored.id);
        let text = format!("Restored {name} from {id}. It takes producers now.\n{table}{notes}");
        let json =
            json!({ "topic": name, "id": id, "partitions": json, "without_objects": absent });
        self.options.broker.print(text, json)
    }

    fn driver(&self) -> Driver {
        driver(self.options, self.connector)
    }
}

fn driver(options: &Restore, connector: &Connector) -> Driver {
    let servers = &options.broker.bootstrap_server;
    Driver::new("thalweg-tier").with_cluster(Side::Target, connector.clone(), servers)
}

fn context(driver: &Driver) -> Context<'_> {
    Context {
        net: driver,
        timing: Timing::default(),
    }
}

fn state(state: MirrorState) -> (String, String) {
    (MIRROR_STATE.to_owned(), state.name().to_owned())
}
