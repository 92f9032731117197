//! `thalweg cluster balance`: shows the controller's plan, waits for it, or switches balancing.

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
        None => connector.with_retries(|| plan(&mut admin.connect()?))?,
    };
    broker.print(to_text(&report), to_json(&report))?;
    if options.wait.is_none() || report.is_balanced() {
        return Ok(0);
    }
    let why = summary(&report).replace('\n', " ");
    Err(Failure::failed(format!(
        "the cluster is not balanced. {why}"
    )))
}

/// Returns the first report that shows no move, or that balancing is off, or else the last one.
fn wait(limit: Duration, admin: &Admin) -> Result<Report, Failure> {
    let attempt = || {
        let mut client = admin.connect()?;
        let report = plan(&mut client)?;
        let is_delayed = matches!(report.hold, Some(Hold::Delay { .. } | Hold::Upgraded));
        if is_delayed && !report.is_balanced() {
            call(&mut client, BalanceRequest::Start)?;
        }
        Ok::<Report, Failure>(report)
    };
    Retry::within(limit).run(attempt, |result| match result {
        Ok(report) => {
            thalweg_client::explain_wait(&summary(report).replace('\n', " "));
            !report.is_balanced() && report.hold != Some(Hold::Off)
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
    let json = serde_json::to_vec(&request).expect("a request is representable in JSON");
    let response = client.call_balancer(json.into(), matches!(request, BalanceRequest::Plan(_)))?;
    match response.map(|it| serde_json::from_slice(&it)) {
        Some(Ok(BalanceResponse::Refused(why))) => Err(Failure::failed(why)),
        Some(Ok(BalanceResponse::Unavailable)) => Err(Failure::try_again(
            "no controller answers; see 'thalweg cluster status'",
        )),
        Some(Ok(response)) => Ok(response),
        Some(Err(_)) | None => Err(Failure::failed(
            "this broker does not know the command: it is not Thalweg, or an older version",
        )),
    }
}

fn to_json(report: &Report) -> Value {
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
        "is_balanced": report.is_balanced(),
        "waits_for": report.hold.map(|hold| hold.to_string()),
        "nodes": report.nodes.iter().map(node).collect::<Value>(),
        "moves": report.moves.iter().map(planned).collect::<Value>(),
        "moves_left": report.moves_left,
        "bytes_left": report.bytes_left,
    })
}

fn to_text(report: &Report) -> String {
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
    for it in &report.down_nodes {
        let _ = writeln!(text, "{}", it.text);
    }
    text + &summary(report)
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
        assert_eq!(to_text(&Report::default()), "Nothing needs to move.");
    }
}
