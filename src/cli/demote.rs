//! `thalweg cluster demote` and `thalweg cluster promote`.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::arguments::Broker;
use super::{Failure, balance, hint};
use thalweg_base::NodeId;
use thalweg_client::Connector;
use thalweg_client::admin::status::Status;
use thalweg_cluster::balance::BalanceRequest;

/// How long a demotion waits for the leaderships to move.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Flags of `cluster demote` and `cluster promote`.
#[derive(Args, Clone, Debug)]
pub struct Demotion {
    /// The node's id, as `cluster status` shows it.
    #[arg(value_name = "NODE")]
    pub node: u16,
    #[command(flatten)]
    pub broker: Broker,
}

/// Demotes the node, and waits until it leads only the partitions that no other node can lead.
///
/// # Errors
/// Exit code 1 if the cluster refuses, and 75 if it does not answer or a transfer takes too long.
pub fn demote(options: &Demotion, connector: &Connector) -> Result<u8, Failure> {
    let (node, started) = (options.node, Instant::now());
    let mut client = options.broker.connect(connector)?;
    client.check_sees_all_topics("it is unknown what the node leads")?;
    balance::call(&mut client, BalanceRequest::Demote(NodeId(node)))?;
    let (led, transferable) = loop {
        let counts = Status::gather(&mut client)?.leaderships_of(NodeId(node).broker_id());
        if counts.1 == 0 || started.elapsed() >= TRANSFER_TIMEOUT {
            break counts;
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    if transferable > 0 {
        return Err(Failure::try_again(format!(
            "node {node} is demoted, but still leads {led} partitions: each moves once its \
             followers have all of its records"
        )));
    }
    let text = match led {
        0 => format!("Node {node} is demoted, and leads nothing."),
        _ => format!(
            "Node {node} is demoted. It still leads {led} partitions that no other node can lead."
        ),
    };
    let id = NodeId(node).broker_id();
    (options.broker).print(text, json!({ "id": id, "leads": led }))?;
    hint(&format!("'thalweg cluster promote {node}' takes it back."));
    Ok(0)
}

/// Ends the node's demotion.
///
/// # Errors
/// Exit code 1 if the cluster refuses, and 75 if it does not answer.
pub fn promote(options: &Demotion, connector: &Connector) -> Result<u8, Failure> {
    let (node, mut client) = (NodeId(options.node), options.broker.connect(connector)?);
    balance::call(&mut client, BalanceRequest::Promote(node))?;
    let cause = Status::gather(&mut client)?.slow_cause_of(node.broker_id());
    let text = match cause {
        None => format!(
            "Node {} is not demoted now: it may be in the ISRs, and lead. If it is still slow, the \
             controller names it again after 10 s.",
            node.0
        ),
        Some(cause) => format!(
            "Node {} is still slow, probably because of its {}. The controller demotes it again \
             unless auto.demote.enable is false.",
            node.0,
            cause.name()
        ),
    };
    let json = json!({ "id": node.broker_id(), "slow": cause });
    options.broker.print(text, json)?;
    Ok(0)
}
