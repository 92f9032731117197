//! `thalweg group`: lists, describes, resets and deletes groups of every type.
//!
//! `reset` changes committed offsets, and `description` prints a group of any type.

mod description;
mod reset;

use clap::Subcommand;
use serde_json::json;

use super::arguments::{Broker, Output};
use super::table::{Table, cell};
use super::{Failure, help_texts};
use thalweg_client::Connector;
use thalweg_wire::messages::list_groups_response::ListedGroup;

pub use reset::Reset;

#[derive(Debug, Subcommand)]
pub enum Group {
    /// List groups, with their lag in records.
    #[command(after_help = help_texts::GROUP_LIST)]
    List {
        #[command(flatten)]
        broker: Broker,
    },
    /// Show a group's members and its lag in each partition.
    #[command(after_help = "Example:\n  thalweg group describe billing")]
    Describe {
        group: String,
        #[command(flatten)]
        broker: Broker,
    },
    /// Reset a group's offsets; without --execute, only show the new offsets.
    #[command(
        after_help = "Example:\n  thalweg group reset-offsets billing --topic orders --to-earliest \
                      --execute"
    )]
    ResetOffsets(Reset),
    /// Delete groups that have no members, with their offsets.
    #[command(after_help = "Example:\n  thalweg group delete billing")]
    Delete {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        #[command(flatten)]
        broker: Broker,
    },
}

/// Runs a `group` subcommand.
pub fn run(command: &Group, connector: &Connector) -> Result<u8, Failure> {
    match command {
        Group::List { broker } => list(broker, connector),
        Group::Describe { group, broker } => describe(group, broker, connector),
        Group::ResetOffsets(reset) => reset.run_as(connector),
        Group::Delete { groups, broker } => delete_all(groups, broker, connector),
    }
    .map(|()| 0)
}

fn list(broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let admin = broker.admin(connector);
    let groups = admin.list_groups()?;
    if admin.lacks_coordinators() {
        eprintln!(
            "thalweg: the list lacks the groups whose coordinator is down; 'thalweg cluster \
             status' shows the offline partitions"
        );
    }
    let rows = groups.iter().map(|(group, lag)| json_row(group, *lag));
    broker.print(table(&groups), rows.collect())
}

fn table(rows: &[(ListedGroup, Option<i64>)]) -> Table {
    let mut table = Table::new(&["group", "state", "type", "protocol", "lag"]);
    // After an empty cell, a script would take the lag for the protocol.
    let word = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    for (group, lag) in rows {
        table.row(vec![
            group.group_id.to_string(),
            word(&group.group_state),
            word(&group.group_type),
            word(&group.protocol_type),
            cell(*lag),
        ]);
    }
    table
}

fn json_row(group: &ListedGroup, lag: Option<i64>) -> serde_json::Value {
    json!({
        "group": group.group_id.as_str(),
        "state": group.group_state.as_str(),
        "type": group.group_type.as_str(),
        "protocol": group.protocol_type.as_str(),
        "lag": lag,
    })
}

fn describe(group: &str, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let (found, positions) = broker.admin(connector).describe_group(group)?;
    match broker.output {
        Output::Text => description::print(&found, group, &positions),
        Output::Json => description::print_json(&found, group, &positions),
    }
}

/// Deletes each group, continuing after failures, and returns the errors combined.
fn delete_all(groups: &[String], broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let failures = groups
        .iter()
        .filter_map(|one| delete(one, broker, connector).err());
    let all = failures.reduce(|first, next| Failure {
        message: format!("{}\n{}", first.message, next.message),
        ..first
    });
    all.map_or(Ok(()), Err)
}

fn delete(group: &str, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    broker.admin(connector).delete_group(group)?;
    broker.print(
        crate::escape::name(&format!("Deleted group {group}.")),
        json!({ "deleted": group }),
    )
}
