//! Plain, idempotent and transactional producers. Each has one request in flight.

use std::collections::BTreeMap;

use super::checks::LOST;
use super::client::{Client, is_retriable};
use super::ledger::{BRIEF, EARLY, KEYS, ORDERS, Record, RecordId, TopicId, Transaction, UNCLEAN};
use super::world::{Shared, Site, Stop, Task, World};
use simulator::broker::{produce_of, text};
use simulator::clients::requests::TxnProducer;
use simulator::cluster::random::scenario::pick;
use thalweg_base::Span;
use thalweg_cluster::Uuid;
use thalweg_wire::batch::{BatchBuilder, Codec};
use thalweg_wire::messages::{AddPartitionsToTxnResponse, InitProducerIdRequest, TransactionalId};

pub const FINAL_ERROR: &str = "a producer got a final error";
pub const TRANSACTION_TIMEOUT_MS: i32 = 1_500;
const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::None,
    Codec::Snappy,
    Codec::Lz4,
    Codec::None,
];

/// What the producers of a cluster write.
#[derive(Clone, Debug)]
pub struct Workload {
    pub site: Site,
    /// The longest pause of a producer between two batches.
    pub pause_ms: u64,
    /// The topics, or `None` for all.
    pub topics: Option<Vec<String>>,
    pub has_transactions: bool,
}

/// A partition as a producer has found it.
#[derive(Clone, Debug)]
pub struct Destination {
    topic: TopicId,
    name: String,
    id: Uuid,
    partition: i32,
}

pub struct Producer {
    client: Client,
    coordinator: Client,
    /// The producer id and epoch, or -1 for a plain producer.
    identity: (i64, i16),
    sequences: BTreeMap<(TopicId, i32), i32>,
    /// The transactional id and protocol, and the open transaction.
    transactional: Option<(TxnProducer, usize)>,
}

impl Workload {
    pub fn start(&self, shared: &Shared) -> Vec<Task> {
        let mut tasks = Vec::new();
        for is_idempotent in [false, true, true] {
            let workload = self.clone();
            tasks.push(shared.spawn(async move |shared, stop| {
                let mut producer = Producer::new(&shared, workload.site);
                producer.write(&workload, is_idempotent, &stop).await;
            }));
        }
        for is_protocol_2 in [false, true].into_iter().filter(|_| self.has_transactions) {
            let workload = self.clone();
            tasks.push(shared.spawn(async move |shared, stop| {
                let mut producer = Producer::new(&shared, workload.site);
                producer.transact(&workload, is_protocol_2, &stop).await;
            }));
        }
        tasks
    }

    fn draw(&self, world: &mut World, allows: fn(&str) -> bool) -> Option<Destination> {
        let mut names = (self.topics.clone()).unwrap_or_else(|| world.topic_names(self.site));
        names.retain(|name| allows(name));
        // Tombstones and unclean elections need the most records to have an effect.
        let busy = names
            .iter()
            .filter(|it| [KEYS, UNCLEAN].contains(&it.as_str()));
        names.extend(Vec::from_iter(busy.cloned()));
        let name = (!names.is_empty()).then(|| pick(&mut world.random, &names))?;
        let count = world.partition_count(self.site, &name).max(1);
        let partition = world.random.below(count as u64) as i32;
        Destination::of(world, self.site, &name, partition)
    }
}

impl Destination {
    pub fn of(world: &World, site: Site, name: &str, partition: i32) -> Option<Self> {
        Some(Self {
            topic: world.ledger.current(name)?,
            name: name.to_owned(),
            id: world.topic(site, name)?.id,
            partition,
        })
    }
}

impl Producer {
    pub fn new(shared: &Shared, site: Site) -> Self {
        Self {
            client: Client::new(shared, site),
            coordinator: Client::new(shared, site),
            identity: (-1, -1),
            sequences: BTreeMap::new(),
            transactional: None,
        }
    }

    async fn write(&mut self, workload: &Workload, is_idempotent: bool, stop: &Stop) {
        let shared = self.client.shared.clone();
        while !stop.is_set() {
            if is_idempotent && (self.identity.0 < 0 || shared.one_in(40)) {
                self.init_like_other_cluster().await;
            }
            // A plain producer's late retry would write a deleted key again.
            let allows = [|name: &str| name != KEYS, |_: &str| true][usize::from(is_idempotent)];
            if let Some(to) = shared.with(|world| workload.draw(world, allows)) {
                let contents = shared.with(|world| draw_contents(world, &to.name));
                let code = self.send(&to, &contents).await;
                self.on_result(&to, code);
            }
            shared.sleep_up_to(workload.pause_ms).await;
        }
    }

    fn on_result(&mut self, to: &Destination, code: Result<(), i16>) {
        match code {
            Ok(()) => {}
            // The leader has lost this producer's last batch.
            Err(_) if [UNCLEAN, BRIEF].contains(&to.name.as_str()) => self.identity.0 = -1,
            Err(code) if is_retriable(code) => {}
            Err(code) => {
                let detail = format_args!("{code} for {:?} in {to:?}", self.identity);
                self.client.shared.violate(FINAL_ERROR, detail);
            }
        }
    }

    /// Gets an id that only the other cluster has used so far, or else a new one.
    ///
    /// Kafka counts its producer ids from zero, and Thalweg from a number that follows from its
    /// cluster id. So the ids of two clusters can be equal, but those of a short run would not be.
    async fn init_like_other_cluster(&mut self) {
        let (shared, site) = (self.client.shared.clone(), self.client.site);
        let unused = shared.with(|world| {
            let ids = &world.ledger.producer_ids;
            Vec::from_iter(ids[1 - site].difference(&ids[site]).copied())
        });
        match unused.is_empty() {
            true => self.init().await,
            false => self.set_identity((shared.pick(&unused), 0)),
        }
    }

    /// Gets a producer id, as a new idempotent producer does.
    pub async fn init(&mut self) {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        loop {
            let response = self.client.call(None, &request, 3).await;
            if let Some(response) = response.filter(|it| it.error_code == 0) {
                return self.set_identity((response.producer_id.0, response.producer_epoch));
            }
            self.client.back_off().await;
        }
    }

    fn set_identity(&mut self, identity: (i64, i16)) {
        self.identity = identity;
        let (shared, site) = (&self.client.shared, self.client.site);
        shared.with(|world| world.ledger.producer_ids[site].insert(identity.0));
        self.sequences.clear();
        if let Some((producer, _)) = &mut self.transactional {
            (producer.id, producer.epoch) = identity;
        }
    }

    /// Adds records with these keys and paddings to the ledger.
    fn create(&self, to: &Destination, contents: &[(u16, Option<usize>)]) -> Vec<RecordId> {
        self.client.shared.with(|world| {
            let (first, now_ms) = (world.ledger.records.len(), world.wall_ms());
            for (key, padding) in contents.iter().copied() {
                world.ledger.records.push(Record {
                    topic: to.topic,
                    partition: to.partition,
                    site: self.client.site,
                    key,
                    padding,
                    timestamp: now_ms - world.random.below(50) as i64,
                    producer: self.identity.0,
                    transaction: self.transactional.as_ref().map(|it| it.1),
                    acknowledged: None,
                });
            }
            let ids = first..world.ledger.records.len();
            let partition = world.ledger.partition(to.topic, to.partition);
            partition.sent.extend(ids.clone());
            (partition.unacknowledged).insert(first, partition.acknowledged_end);
            ids.collect()
        })
    }

    /// Sends a batch until it is acknowledged, has a final error, or its topic is deleted.
    pub async fn send(
        &mut self,
        to: &Destination,
        contents: &[(u16, Option<usize>)],
    ) -> Result<(), i16> {
        let (shared, site) = (self.client.shared.clone(), self.client.site);
        let ids = self.create(to, contents);
        let mut builder = BatchBuilder::new().codec(shared.pick(&CODECS));
        let sequence = self.sequences.entry((to.topic, to.partition)).or_default();
        if self.identity.0 >= 0 {
            builder = builder.producer(self.identity.0, self.identity.1, *sequence);
        }
        *sequence += ids.len() as i32;
        if self.transactional.is_some() {
            builder = builder.transactional();
        }
        let batch = shared.with(|world| world.ledger.batch_of(builder, &ids));
        let mut request = produce_of(&to.name, to.partition, -1, batch).with_timeout_ms(2_500);
        let mut version = 13;
        if let Some((producer, _)) = &self.transactional {
            request.transactional_id = Some(producer.transactional_id.clone());
            version = producer.produce_version();
        } else {
            request.topic_data[0].name = Default::default();
            request.topic_data[0].topic_id = to.id;
        }
        let result = loop {
            let place = (to.name.as_str(), to.partition);
            let response = self.client.call_leader(place, &request, version).await;
            let result = response.map(|it| it.responses[0].partition_responses[0].clone());
            let exists =
                shared.with(|it| it.topic(site, &to.name).is_some_and(|it| it.id == to.id));
            match result {
                Some(result) if result.error_code == 0 => break Ok(result.base_offset),
                Some(result) if !is_retriable(result.error_code) => break Err(result.error_code),
                _ if !exists => break Err(100),
                _ => self.client.back_off().await,
            }
        };
        shared.with(|world| world.on_produced(&ids, result.ok()));
        result.map(drop)
    }

    async fn transact(&mut self, workload: &Workload, is_protocol_2: bool, stop: &Stop) {
        let shared = self.client.shared.clone();
        while !stop.is_set() {
            let id = format!("tx-{}", shared.below(1 << 40));
            self.init_transactions(&id, is_protocol_2, TRANSACTION_TIMEOUT_MS)
                .await;
            while !stop.is_set() {
                shared.sleep_up_to(3 * workload.pause_ms).await;
                let is_sent = self.send_transaction(workload).await.is_some();
                if is_sent && shared.one_in(12) {
                    shared.count("transaction: left open");
                    break;
                }
                shared.sleep_up_to(shared.pick(&[1, 1, 100, 400])).await;
                if !is_sent || self.end(!shared.one_in(3)).await.is_none() {
                    // A new epoch ends the transaction, and fences requests that are late.
                    self.init_transactions(&id, is_protocol_2, TRANSACTION_TIMEOUT_MS)
                        .await;
                }
            }
        }
    }

    pub async fn init_transactions(&mut self, id: &str, is_protocol_2: bool, timeout_ms: i32) {
        let producer = TxnProducer {
            transactional_id: TransactionalId(text(id)),
            id: -1,
            epoch: -1,
            is_protocol_2,
        };
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(producer.transactional_id.clone()))
            .with_transaction_timeout_ms(timeout_ms);
        self.transactional = Some((producer, 0));
        loop {
            let call =
                (self.coordinator).call_coordinator((1, id), (&request, 4), |it| it.error_code);
            if let Some(response) = call.await.filter(|it| it.error_code == 0) {
                return self.set_identity((response.producer_id.0, response.producer_epoch));
            }
        }
    }

    async fn send_transaction(&mut self, workload: &Workload) -> Option<()> {
        let shared = self.client.shared.clone();
        self.begin();
        for _ in 0..=shared.below(3) {
            let allows = |name: &str| [ORDERS, KEYS, EARLY].contains(&name);
            let to = shared.with(|world| workload.draw(world, allows))?;
            self.add(&to).await?;
            let contents = shared.with(|world| draw_contents(world, &to.name));
            self.send(&to, &contents).await.ok()?;
        }
        Some(())
    }

    pub fn begin(&mut self) {
        let (_, transaction) = self.transactional.as_mut().expect("it is transactional");
        *transaction = self.client.shared.with(|world| {
            world.ledger.transactions.push(Transaction::NotCommitted);
            world.ledger.transactions.len() - 1
        });
    }

    /// Adds a partition to the transaction, unless its leader does that.
    pub async fn add(&mut self, to: &Destination) -> Option<()> {
        let (producer, _) = self.transactional.as_ref()?;
        if producer.is_protocol_2 {
            return Some(());
        }
        let request = producer.add_partitions(&[(&to.name, to.partition)]);
        let code = |it: &AddPartitionsToTxnResponse| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        let key = (1, producer.transactional_id.as_str());
        let response = self.coordinator.call_coordinator(key, (&request, 3), code);
        (code(&response.await?) == 0).then_some(())
    }

    /// Ends the transaction. Returns `None` if its outcome is unknown.
    pub async fn end(&mut self, commits: bool) -> Option<()> {
        let (producer, transaction) = self.transactional.clone()?;
        let shared = self.client.shared.clone();
        let set = |state| shared.with(|world| world.ledger.transactions[transaction] = state);
        if commits {
            set(Transaction::CommitRequested);
        }
        let (key, request) = (
            (1, producer.transactional_id.as_str()),
            producer.end(commits),
        );
        let call = (&request, producer.commit_version());
        let response = self
            .coordinator
            .call_coordinator(key, call, |it| it.error_code);
        let response = response.await.filter(|it| it.error_code == 0)?;
        if commits {
            set(Transaction::Committed);
        }
        shared.count(["transaction: aborted", "transaction: committed"][usize::from(commits)]);
        if producer.is_protocol_2 {
            self.set_identity((response.producer_id.0, response.producer_epoch));
        }
        Some(())
    }
}

/// Draws the keys and paddings of a batch.
fn draw_contents(world: &mut World, topic: &str) -> Vec<(u16, Option<usize>)> {
    // The keys in use change over time, so that most deleted keys are never written again.
    let oldest = (world.now().0 / Span::millis(700).0) as u16;
    let random = &mut world.random;
    let draw = |_| {
        let padding = usize::from(random.one_in(20)) * random.below(3_000) as usize;
        let is_deleted = topic == KEYS && random.one_in(3);
        (
            oldest + random.below(5) as u16,
            (!is_deleted).then_some(padding),
        )
    };
    let count = 1 + oldest as usize % 3;
    (0..count).map(draw).collect()
}

impl World {
    /// Notes that a batch will not be sent again, with its base offset if it was acknowledged.
    fn on_produced(&mut self, ids: &[RecordId], base_offset: Option<i64>) {
        let (first, now) = (self.ledger.records[ids[0]].clone(), self.now());
        let partition = self.ledger.partition(first.topic, first.partition);
        partition.unacknowledged.remove(&ids[0]);
        let Some(base_offset) = base_offset else {
            return;
        };
        let end = base_offset + ids.len() as i64;
        let (topic, index) = (&self.ledger.topics[first.topic], first.partition);
        let mut others = topic.partitions[&index]
            .sent
            .iter()
            .map(|it| &self.ledger.records[*it]);
        let is_taken = others.any(|it| {
            it.acknowledged.is_some_and(|it| it.0 == base_offset)
                && it.producer == first.producer
                && it.site != first.site
                && topic.complete_before[first.site]
                    .is_some_and(|time| it.acknowledged.is_some_and(|it| it.1 < time))
        });
        if is_taken && !topic.had_election {
            self.violate(
                LOST,
                format_args!("{first:?} was taken for a copied batch at {base_offset}"),
            );
        }
        let partition = self.ledger.partition(first.topic, first.partition);
        partition.acknowledged_end = partition.acknowledged_end.max(end);
        for (offset, id) in (base_offset..).zip(ids) {
            self.ledger.records[*id].acknowledged = Some((offset, now));
        }
    }
}
