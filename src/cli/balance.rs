//! `thalweg cluster balance`: shows the controller's plan and the moves between each node's shards,
//! waits for them, or switches balancing.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::Failure;
use super::arguments::Broker;
use super::table::Table;
use thalweg_base::{ByteCount, NodeId};
use thalweg_client::admin::configs::{Changes, ConfigResource};
use thalweg_client::{Admin, Client, Connector, Retry, RetryPolicy, shown};
use thalweg_cluster::balance::{
    BalanceRequest, BalanceResponse, ENABLE_KEY, Hold, NodeLoad, PlannedMove, Report,
    ShardMoveState, ShardReport, TopicShards,
};
use thalweg_server::values::duration::parse_duration;

/// The most moves in text output.
const LINES_MAX: usize = 20;
/// How long the controller may take for a plan.
const PLANNING_TIMEOUT: Duration = Duration::from_secs(120);

/// Flags of `cluster balance`.
#[derive(Args, Clone, Debug)]
pub struct Balance {
    /// Balance without the usual delay, and wait up to this long until nothing is left to move
    /// [without a value: 5m].
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "5m")]
    #[arg(value_parser = parse_duration)]
    pub wait: Option<Duration>,
    /// Turn automatic balancing on for the whole cluster.
    #[arg(long)]
    pub on: bool,
    /// Turn it off. Moves that are in progress are completed.
    #[arg(long, conflicts_with_all = ["on", "wait"])]
    pub off: bool,
    #[command(flatten)]
    pub broker: Broker,
}

/// The moves between nodes, and those between the shards of each node.
#[derive(Debug)]
struct Overview {
    plan: Report,
    /// The reports of the running nodes, unless a node runs a release before 0.7.
    shards: Option<Vec<ShardReport>>,
}

impl Overview {
    fn query(client: &mut Client) -> Result<Self, Failure> {
        let plan = plan(client)?;
        let (mut reports, mut first) = (Vec::new(), NodeId(0));
        let shards = loop {
            match exchange(client, BalanceRequest::ShardMoves(first))? {
                BalanceResponse::ShardMoves(Some(report)) => {
                    first = NodeId(report.node.0 + 1);
                    reports.push(report);
                }
                BalanceResponse::ShardMoves(None) => break Some(reports),
                BalanceResponse::Refused(_) => break None,
                _ => {
                    return Err(Failure::try_again(
                        "a node does not answer; see 'thalweg cluster status'",
                    ));
                }
            }
        };
        Ok(Self { plan, shards })
    }

    fn topics(&self) -> impl Iterator<Item = (NodeId, &TopicShards)> {
        let reports = self.shards.iter().flatten();
        reports.flat_map(|report| report.topics.iter().map(|it| (report.node, it)))
    }

    /// Returns the topics for which a move between shards is due.
    fn due(&self) -> impl Iterator<Item = (NodeId, &TopicShards)> {
        self.topics()
            .filter(|(_, it)| it.state != ShardMoveState::Limited)
    }

    fn is_balanced(&self) -> bool {
        self.plan.is_balanced() && self.due().next().is_none()
    }

    /// Returns true if something is left that moves without a further command.
    fn is_worth_waiting(&self) -> bool {
        let moves_between_nodes = !self.plan.is_balanced() && self.plan.hold != Some(Hold::Off);
        moves_between_nodes || self.due().any(|(_, it)| it.state != ShardMoveState::Off)
    }

    fn summary(&self) -> String {
        let Some((NodeId(node), first)) = self.due().min_by_key(|(_, it)| it.state) else {
            return summary(&self.plan);
        };
        let between_nodes = match self.plan.is_balanced() {
            true => String::new(),
            false => summary(&self.plan) + "\n",
        };
        let count = BTreeSet::from_iter(self.due().map(|(_, it)| &it.topic)).len();
        format!(
            "{between_nodes}Topics left to move between shards: {count}.\n\
             '{}' on node {node} is {}: {}.",
            shown(&first.topic),
            first.state.name(),
            first.detail
        )
    }
}

/// Prints the plan once, at the end of any wait.
///
/// # Errors
/// With `--wait`: exit code 1 if moves are left. 75 if no controller answers.
pub fn run(options: &Balance, connector: &Connector) -> Result<u8, Failure> {
    let (broker, admin) = (&options.broker, options.broker.admin(connector));
    if options.on || options.off {
        let set = &[(ENABLE_KEY.to_owned(), options.on.to_string())];
        admin.alter_configs(ConfigResource::AllBrokers, Changes { set, unset: &[] })?;
        if options.wait.is_none() {
            let state = if options.on { "on" } else { "off" };
            let text = format!("Automatic balancing is {state}.");
            broker.print(text, json!({ "is_enabled": options.on }))?;
            return Ok(0);
        }
    }
    let report = match options.wait {
        Some(limit) => wait(limit, &admin)?,
        None => connector.with_retries(|| Overview::query(&mut admin.connect()?))?,
    };
    broker.print(to_text(&report), to_json(&report))?;
    if options.wait.is_none() || report.is_balanced() {
        return Ok(0);
    }
    let why = report.summary().replace('\n', " ");
    Err(Failure::failed(format!(
        "the cluster is not balanced. {why}"
    )))
}

/// Returns the first report that shows no move, or that balancing is off, or else the last one.
fn wait(limit: Duration, admin: &Admin) -> Result<Overview, Failure> {
    let attempt = || {
        let mut client = admin.connect()?;
        let report = Overview::query(&mut client)?;
        let is_delayed = matches!(report.plan.hold, Some(Hold::Delay { .. } | Hold::Upgraded));
        if is_delayed && !report.plan.is_balanced() {
            call(&mut client, BalanceRequest::Start)?;
        }
        Ok::<Overview, Failure>(report)
    };
    Retry::within(limit).run(attempt, |result| match result {
        Ok(report) => {
            thalweg_client::explain_wait(&report.summary().replace('\n', " "));
            report.is_worth_waiting()
        }
        Err(failure) => thalweg_client::is_worth_waiting(failure),
    })
}

/// Has the controller make a plan, or report the one that it is carrying out.
fn plan(client: &mut Client) -> Result<Report, Failure> {
    let (mut number, mut retry) = (None, RetryPolicy::new(PLANNING_TIMEOUT));
    loop {
        match call(client, BalanceRequest::Plan(number))? {
            BalanceResponse::Plan(report) => return Ok(*report),
            BalanceResponse::Planning(pending) => number = Some(pending),
            other => return Err(Failure::failed(format!("unexpected response: {other:?}"))),
        }
        retry.wait(Failure::try_again("the controller has made no plan"))?;
    }
}

/// Sends a request to the controller, through the node of `client`.
pub(crate) fn call(
    client: &mut Client,
    request: BalanceRequest,
) -> Result<BalanceResponse, Failure> {
    match exchange(client, request)? {
        BalanceResponse::Refused(why) => Err(Failure::failed(why)),
        BalanceResponse::Unavailable => Err(Failure::try_again(
            "no controller answers; see 'thalweg cluster status'",
        )),
        response => Ok(response),
    }
}

fn exchange(client: &mut Client, request: BalanceRequest) -> Result<BalanceResponse, Failure> {
    let json = serde_json::to_vec(&request).expect("a request is representable in JSON");
    let is_query = matches!(
        request,
        BalanceRequest::Plan(_) | BalanceRequest::ShardMoves(_)
    );
    let response = client.call_balancer(json.into(), is_query)?;
    match response.map(|it| serde_json::from_slice(&it)) {
        Some(Ok(response)) => Ok(response),
        Some(Err(_)) | None => Err(Failure::failed(
            "this broker does not know the command: it is not Thalweg, or an older version",
        )),
    }
}

fn to_json(overview: &Overview) -> Value {
    let report = &overview.plan;
    let shard_moves = overview.topics().map(|(node, it)| {
        json!({
            "topic": &*it.topic,
            "node": node.broker_id(),
            "state": it.state.name(),
            "detail": it.detail,
        })
    });
    let ids = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(|node| node.broker_id()));
    let node = |it: &NodeLoad| {
        json!({
            "id": it.node.broker_id(),
            "shards": it.shards,
            "leads": it.leaders,
            "replicas": it.replicas,
            "bytes": it.bytes,
        })
    };
    let planned = |it: &PlannedMove| {
        json!({
            "topic": &*it.topic,
            "partition": it.partition,
            "replicas": ids(&it.from),
            "target": ids(&it.to),
            "bytes": it.copied_bytes(),
            "reason": it.reason.name(),
        })
    };
    json!({
        "is_balanced": overview.is_balanced(),
        "waits_for": report.hold.map(|hold| hold.to_string()),
        "nodes": report.nodes.iter().map(node).collect::<Value>(),
        "moves": report.moves.iter().map(planned).collect::<Value>(),
        "moves_left": report.moves_left,
        "bytes_left": report.bytes_left,
        "shard_moves": overview.shards.is_some().then(|| shard_moves.collect::<Value>()),
    })
}

fn to_text(overview: &Overview) -> String {
    let report = &overview.plan;
    let mut text = String::new();
    if !report.nodes.is_empty() {
        let mut table = Table::new(&["node", "shards", "leads", "replicas", "bytes"]);
        for it in &report.nodes {
            let numbers = [it.node.0.into(), it.shards as u64, it.leaders, it.replicas];
            let cells = numbers.iter().map(u64::to_string);
            table.row(cells.chain([ByteCount(it.bytes).to_string()]).collect());
        }
        let _ = writeln!(text, "{table}\n");
    }
    if !report.moves.is_empty() {
        let list = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(|it| it.0.to_string()));
        let mut table = Table::new(&["partition", "from", "to", "copies", "reason"]);
        for it in report.moves.iter().take(LINES_MAX) {
            table.row(vec![
                format!("{}-{}", shown(&it.topic), it.partition),
                list(&it.from).join(","),
                list(&it.to).join(","),
                ByteCount(it.copied_bytes()).to_string(),
                it.reason.name().to_owned(),
            ]);
        }
        let _ = writeln!(text, "{table}\n");
    }
    let mut topics = Vec::from_iter(overview.topics());
    topics.sort_by_key(|(_, it)| it.state);
    if !topics.is_empty() {
        let mut table = Table::new(&["topic", "node", "between shards", "detail"]);
        for (NodeId(node), it) in topics.into_iter().take(LINES_MAX) {
            table.row(vec![
                shown(&it.topic).to_string(),
                node.to_string(),
                it.state.name().to_owned(),
                it.detail.clone(),
            ]);
        }
        let _ = writeln!(text, "{table}\n");
    }
    if overview.shards.is_none() {
        text += "Moves between shards are not shown until all nodes run release 0.7 or later.\n";
    }
    for it in &report.down_nodes {
        let _ = writeln!(text, "{}", it.text);
    }
    text + &overview.summary()
}

fn summary(report: &Report) -> String {
    let (count, bytes) = (report.moves_left, ByteCount(report.bytes_left));
    let left = format!("Moves left: {count}, which copy {bytes}.");
    match report.hold {
        Some(Hold::Off) if count == 0 => "Nothing needs to move. Balancing is off.".to_owned(),
        _ if report.is_balanced() => "Nothing needs to move.".to_owned(),
        Some(hold) if count == 0 => format!("Balancing waits for {hold}."),
        Some(hold) => format!("{left}\nBalancing waits for {hold}."),
        None => left,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_cluster::balance::Reason;

    fn without_shard_moves(plan: Report) -> Overview {
        let shards = Some(Vec::new());
        Overview { plan, shards }
    }

    #[test]
    fn a_due_move_between_shards_is_named_and_is_awaited_unless_it_needs_a_command() {
        use ShardMoveState::{Limited, Moving, Off, Waiting};
        let overview_of = |state| {
            let (topic, detail) = ("t".into(), "the reason".into());
            let topics = vec![TopicShards {
                state,
                topic,
                detail,
            }];
            Overview {
                plan: Report::default(),
                shards: Some(vec![ShardReport {
                    node: NodeId(2),
                    topics,
                }]),
            }
        };
        let all = [Moving, Waiting, Off, Limited].map(overview_of);
        let unknown = Overview {
            plan: Report::default(),
            shards: None,
        };

        assert_eq!(
            all.each_ref().map(Overview::is_balanced),
            [false, false, false, true]
        );
        assert_eq!(
            all.each_ref().map(Overview::is_worth_waiting),
            [true, true, false, false]
        );
        assert!(all.iter().all(|it| to_text(it).contains("the reason")));
        assert_eq!(
            overview_of(Waiting).summary(),
            "Topics left to move between shards: 1.\n't' on node 2 is waiting: the reason."
        );
        assert_eq!(to_json(&overview_of(Off))["shard_moves"][0]["node"], 2000);
        assert_eq!(to_json(&unknown)["shard_moves"], Value::Null);
        assert!(to_text(&unknown).contains("are not shown"));
    }

    #[test]
    fn a_report_names_its_moves_and_is_balanced_only_if_a_plan_has_found_none() {
        let planned = PlannedMove {
            topic: "t".into(),
            id: uuid::Uuid::nil(),
            partition: 7,
            from: vec![NodeId(1), NodeId(2)],
            to: vec![NodeId(1), NodeId(3)],
            bytes: 2048,
            reason: Reason::Racks,
        };
        let off = Report {
            hold: Some(Hold::Off),
            moves: vec![planned],
            moves_left: 1,
            bytes_left: 2048,
            ..Report::default()
        };
        let missing = Report {
            hold: Some(Hold::Missing(NodeId(2))),
            ..Report::default()
        };
        let [off, missing, balanced] = [off, missing, Report::default()].map(without_shard_moves);

        let text = to_text(&off);
        assert!(
            text.contains("t-7        1,2   1,3  2 KiB   racks"),
            "{text}"
        );
        assert!(
            text.ends_with("for 'thalweg cluster balance --on'."),
            "{text}"
        );
        assert_eq!(to_json(&off)["moves"][0]["target"], json!([1000, 3000]));
        assert_eq!(to_json(&missing)["is_balanced"], json!(false));
        assert!(to_text(&missing).starts_with("Balancing waits for node 2"));
        assert_eq!(to_text(&balanced), "Nothing needs to move.");
    }
}
