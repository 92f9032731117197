//! `thalweg cluster remove-node`: moves all replicas off a node, and then unregisters it.
//!
//! The command cordons the node, and the controller empties it. So the command can be interrupted,
//! and is needed again only to unregister the node. Start reading at `Removal::step`.

mod obstacles;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::arguments::Broker;
use super::{Failure, balance};
use obstacles::{Layout, Obstacle};
use thalweg_base::NodeId;
use thalweg_client::admin::Admin;
use thalweg_client::admin::assignments::{Assignment, Reassignment, Wait};
use thalweg_client::{Client, Connector, NodeNumbers, RetryPolicy};
use thalweg_cluster::balance::BalanceRequest;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::{CORDONED, DISK_IN_TROUBLE, SHARDS_NEEDED};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Flags of `cluster remove-node`.
#[derive(Args, Clone, Debug)]
pub struct RemoveNode {
    /// The node's id, as `cluster status` shows it.
    #[arg(value_name = "NODE")]
    pub node: u16,
    /// Only move its replicas away, and keep the node in the cluster. It gets no new ones.
    #[arg(long)]
    pub keep: bool,
    /// Stop emptying the node, and let it take replicas again.
    #[arg(long, conflicts_with = "keep")]
    pub cancel: bool,
    #[command(flatten)]
    pub broker: Broker,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Moving,
    Done,
    /// The cluster does not know the node, perhaps because an earlier attempt has removed it.
    Unknown,
}

/// How far the cordoning of the node has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cordon {
    Absent,
    Requested,
    Committed,
}

struct Removal<'a> {
    options: &'a RemoveNode,
    connector: &'a Connector,
    /// The bootstrap servers and all nodes seen since, so that any of them may fail.
    servers: String,
    cordon: Cordon,
    /// The obstacle that the previous step found.
    obstacle: Option<Obstacle>,
    /// The last progress report.
    reported: String,
}

/// Removes the node, and reports the progress on standard error.
///
/// # Errors
/// Exit code 1 if the node cannot be emptied, and 75 if a partition stays without a leader or the
/// cluster does not answer.
pub fn run(options: &RemoveNode, connector: &Connector) -> Result<u8, Failure> {
    let mut client = Some(options.broker.connect(connector)?);
    let mut removal = Removal {
        options,
        connector,
        servers: options.broker.bootstrap_server.clone(),
        cordon: Cordon::Absent,
        obstacle: None,
        reported: String::new(),
    };
    let mut retry = RetryPolicy::default();
    let outcome = loop {
        let connected = (client.take()).map_or_else(|| connector.connect(&removal.servers), Ok);
        match connected.and_then(|mut it| Ok((removal.step(&mut it)?, it))) {
            Ok((outcome @ (Progress::Done | Progress::Unknown), _)) => break outcome,
            Ok((Progress::Moving, connected)) => {
                client = Some(connected);
                retry.reset();
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(failure) if failure.is_retriable() => retry.wait(failure)?,
            Err(failure) => return Err(failure),
        }
    };
    let (node, is_removed) = (options.node, !options.keep && !options.cancel);
    let state = match outcome {
        _ if options.cancel => "takes replicas",
        _ if options.keep => "has no replicas",
        Progress::Unknown => "is not in the cluster",
        _ => "is removed. Stop it if it still runs, and delete its data directory",
    };
    let json = json!({ "node": node, "removed": is_removed });
    (options.broker).print(format!("Node {node} {state}."), json)?;
    Ok(0)
}

impl Removal<'_> {
    /// Cordons the node, follows its emptying, and unregisters it once it has no replicas.
    fn step(&mut self, client: &mut Client) -> Result<Progress, Failure> {
        let (id, layout) = self.read_layout(client)?;
        let (node, is_open) = (NodeId(self.options.node), layout.open.contains(&id));
        if self.options.cancel && is_open {
            return Ok(Progress::Done);
        } else if self.options.cancel {
            return balance::call(client, BalanceRequest::Uncordon(node)).map(|_| Progress::Moving);
        }
        if !is_open {
            self.cordon = Cordon::Committed;
        } else if self.cordon == Cordon::Committed {
            // A node whose metadata lags may still show it as open.
            let why = format!("the removal of node {} was cancelled", node.0);
            return Err(Failure::try_again(why));
        }
        let checked = obstacles::check(id, &layout, self.cordon != Cordon::Absent);
        let previous = std::mem::replace(&mut self.obstacle, checked.err());
        match &self.obstacle {
            Some(it) if it.is_confirmed(previous.as_ref()) => return Err(self.failure_of(it)),
            Some(_) => return Ok(Progress::Moving),
            None => {}
        }
        let left = layout.partitions.iter();
        let left = left.filter(|it| it.replicas.contains(&id));
        let has_replicas = left.clone().next().is_some();
        if is_open && (has_replicas || self.options.keep) {
            // The request is repeated until it shows, because a controller may fail before that.
            balance::call(client, BalanceRequest::Cordon(node))?;
            self.cordon = Cordon::Requested;
        }
        if !is_open {
            self.reduce_internal_topics(id, &layout)?;
        }
        if has_replicas {
            self.report(left, &layout, client.node_numbers());
        }
        match (has_replicas, self.options.keep) {
            (false, false) => {
                self.check_set_aside(client, layout.running.contains(&id))?;
                self.unregister(id, client)
            }
            (false, true) if !is_open => Ok(Progress::Done),
            _ => Ok(Progress::Moving),
        }
    }

    /// Takes the node out of the internal topics' partitions that no other node can take.
    fn reduce_internal_topics(&self, id: i32, layout: &Layout) -> Result<(), Failure> {
        let reduce = |partition| obstacles::reduction(id, partition, layout);
        let reductions = Vec::from_iter(layout.partitions.iter().filter_map(reduce));
        if reductions.is_empty() {
            return Ok(());
        }
        Admin::new(self.connector, &self.servers).reassign(&reductions)?;
        for of_topic in reductions.chunk_by(|one, next| one.topic == next.topic) {
            let Reassignment {
                topic, replicas, ..
            } = &of_topic[0];
            let factor = replicas.len();
            eprintln!("Lowering the replication factor of {topic} to {factor}.");
        }
        Ok(())
    }

    /// Fails if the node may have a last copy that is not a replica. The node that gets the
    /// UnregisterBroker checks that too, unless it runs an older release.
    fn check_set_aside(&self, client: &mut Client, is_running: bool) -> Result<(), Failure> {
        let node = self.options.node;
        if client.node_numbers() != NodeNumbers::OfThalweg {
            return Ok(());
        }
        if !is_running {
            // A node that is down for good must remain removable.
            eprintln!("It is unknown whether node {node} has records that are set aside.");
            return Ok(());
        }
        let other = client.connect_other(|_| NodeId(node).broker_id());
        obstacles::check_listing(node, other.and_then(|mut it| it.list_set_aside()))
    }

    fn unregister(&mut self, id: i32, client: &mut Client) -> Result<Progress, Failure> {
        let reply = client.unregister_broker(id)?;
        if reply.error_code == ErrorCode::BrokerIdNotRegistered.code() {
            return Ok(Progress::Unknown);
        }
        let what = format!("node {}", self.options.node);
        let message = reply.error_message.as_deref();
        let Err(failure) = client.check(reply.error_code, message, &what) else {
            return Ok(Progress::Done);
        };
        // A new topic may have got a replica on the node meanwhile.
        let partitions = self.read_layout(client)?.1.partitions;
        let has_replica = partitions.iter().any(|it| it.replicas.contains(&id));
        has_replica.then_some(Progress::Moving).ok_or(failure)
    }

    /// Returns the node's broker id, and the state of the cluster.
    fn read_layout(&mut self, client: &mut Client) -> Result<(i32, Layout), Failure> {
        let cluster = client.describe_cluster(&[])?;
        let (node, numbers) = (self.options.node, client.node_numbers());
        let mut ids = cluster.brokers.iter().map(|it| it.broker_id.0);
        let id = match ids.clone().find(|id| numbers.of(*id) == i32::from(node)) {
            Some(id) => id,
            // An unknown node counts as removed, after which a script may delete its disk.
            None if ids.any(|id| id == i32::from(node)) => {
                return Err(Failure::failed(format!(
                    "no node {node}; that is the broker id of node {}",
                    numbers.of(node.into())
                )));
            }
            None if self.options.keep || self.options.cancel => {
                return Err(Failure::failed(format!("no node {node}")));
            }
            // A node that was admitted but has never started is not listed.
            None if numbers == NodeNumbers::OfThalweg => NodeId(node).broker_id(),
            None => node.into(),
        };
        let addresses = cluster
            .brokers
            .iter()
            .map(|it| format!("{}:{}", it.host, it.port));
        let bootstrap = self.options.broker.bootstrap_server.clone();
        self.servers = Vec::from_iter([bootstrap].into_iter().chain(addresses)).join(",");

        let running = cluster.brokers.iter().filter(|it| !it.is_fenced);
        let up = running.clone().filter(|it| {
            let has_tag = |tag| it.unknown_tagged_fields.contains_key(&tag);
            !has_tag(DISK_IN_TROUBLE) && !has_tag(SHARDS_NEEDED)
        });
        let open = cluster.brokers.iter();
        let open = open.filter(|it| !it.unknown_tagged_fields.contains_key(&CORDONED));
        let layout = Layout {
            open: open.map(|it| it.broker_id.0).collect(),
            running: running.map(|it| it.broker_id.0).collect(),
            up: up.map(|it| it.broker_id.0).collect(),
            partitions: client.assignments()?,
        };
        Ok((id, layout))
    }

    fn failure_of(&self, obstacle: &Obstacle) -> Failure {
        let node = self.options.node;
        match obstacle {
            // An election may be in progress.
            Obstacle::NoLeader(partitions) => Failure::try_again(format!(
                "node {node} is not removed, as it may have the last copy of partitions without a \
                 leader: {partitions}; start their nodes, see 'thalweg cluster elect', or delete \
                 their topics"
            )),
            Obstacle::NoSuccessor(partitions) => Failure::failed(format!(
                "node {node} is not removed, as no other running node can take its replicas of \
                 {partitions}: add a node, or lower their replication factor with 'thalweg topic \
                 replicate NAME --replicas N'"
            )),
        }
    }

    /// Reports the number of partitions that are left, by what they wait for, if it has changed.
    fn report<'a>(
        &mut self,
        left: impl Iterator<Item = &'a Assignment>,
        layout: &Layout,
        numbers: NodeNumbers,
    ) {
        let (mut waits, mut count) = (BTreeMap::<Wait, usize>::new(), 0);
        for assignment in left {
            count += 1;
            if let Some(wait) = assignment.waits_for(|id| layout.up.contains(&id)) {
                *waits.entry(wait).or_default() += 1;
            }
        }
        let mut report = format!("Replicas left on node {}: {count}", self.options.node);
        for (wait, count) in waits {
            report += &format!("; {count} waiting for {}", wait.shown(numbers));
        }
        if report != self.reported {
            eprintln!("{report}");
            self.reported = report;
        }
    }
}
