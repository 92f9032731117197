//! The cluster's status for the console, with node ids as the text of `cluster status` has them.

use serde_json::{Value, json};

use super::progress::Progress;
use super::{Node, Status};
use crate::{Client, Failure};

/// Returns the status, and the number of partitions that it covers.
pub fn report(mut client: Client) -> Result<(Value, usize), Failure> {
    let mut status = Status::gather(&mut client)?;
    status.query_all_faults(&mut client);
    let (may_stop, findings) = (status.may_stop(), status.findings());
    let nodes = status.nodes.values().map(|node| {
        json!({
            "node": status.numbers.of(node.id),
            "address": node.address,
            "roles": node.role.name(),
            "state": state(node),
            "description": node.state(),
            "is_stopped": node.condition.is_stopped,
            "slow_cause": node.condition.slow,
            "demoted_by": node.condition.demoted_by,
            "is_voter": status.voters.contains(&node.id),
            "may_stop": may_stop.contains(&node.id),
            "why_needed": status.why_needed(node).filter(|_| node.is_up),
            "leads": node.leads,
            "replicas": node.replicas,
            "in_sync": node.in_sync,
            "kept_out_of_isr": node.kept_out.partitions,
            "demoted_lag_ms": status.demoted_lag(node).map(|it| it.ms),
        })
    });
    let rows = findings.iter().map(|it| {
        json!({
            "severity": if it.is_outage { "error" } else { "warning" },
            "message": it.message,
            "remedy": it.remedy,
        })
    });
    let report = json!({
        "cluster_id": status.cluster_id,
        "controller": status.metadata_leader.map(|id| status.numbers.of(id)),
        "is_healthy": findings.is_empty(),
        "has_hidden_topics": status.has_hidden_topics,
        "cleanup_holds": status.hold_notes(),
        "nodes": nodes.collect::<Value>(),
        "moves": status.moves.to_report(&Progress::gather(&status, client)),
        "findings": rows.collect::<Value>(),
    });
    Ok((report, status.partitions))
}

fn state(node: &Node) -> &'static str {
    match node {
        Node { is_empty: true, .. } => "empty",
        Node { is_up: false, .. } => "down",
        _ if node.is_storage_offline => "storage_offline",
        _ => "up",
    }
}
