//! `thalweg cluster set-aside`: lists, restores and deletes the records that nodes have kept,
//! because no other replica was known to have them.

mod restore;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use clap::Subcommand;
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::plan::Confirmation;
use super::table::Table;
use super::{Failure, print_line};
use thalweg_base::failure::TRY_AGAIN;
use thalweg_base::{NodeId, ShardId};
use thalweg_client::{Client, Connector, address_of, shown};
use thalweg_wire::set_aside::{CopyAddress, ListedCopy};

#[derive(Clone, Debug, Subcommand)]
pub enum SetAside {
    /// List the copies of all nodes. Exits with 75 if a node could not be queried.
    ///
    /// Needs Describe on the cluster.
    #[command(after_help = "Example:\n  thalweg cluster set-aside list")]
    List {
        #[command(flatten)]
        broker: Broker,
    },
    /// Append the records of a copy to their partition, at new offsets. The copy stays.
    ///
    /// With --to, the partition is the original number modulo that topic's partitions. Needs Read
    /// and Write on the topics, and client quotas apply. Exits with 1 if the copy has damaged
    /// records, and with 75 if the node sends no records for 30 s.
    #[command(after_help = "Example:\n  thalweg cluster set-aside restore 2.0.1 --to recovered")]
    Restore {
        /// The copy, as 'list' shows it.
        #[arg(value_parser = parse_name)]
        copy: CopyName,
        /// An existing topic to write to instead of the original one. Required if that is
        /// compacted, where the records would replace newer values of their keys.
        #[arg(long, value_name = "TOPIC")]
        to: Option<String>,
        #[command(flatten)]
        broker: Broker,
    },
    /// Delete copies for good. Without --execute, only shows them.
    ///
    /// Needs Delete on the topic. Records that were not restored are permanently lost.
    #[command(after_help = "Example:\n  thalweg cluster set-aside delete 2.0.1")]
    Delete {
        /// The copies, as 'list' shows them.
        #[arg(required_unless_present = "topic", value_name = "COPY", value_parser = parse_name)]
        copies: Vec<CopyName>,
        /// Delete all copies of this topic instead. Exits with 75 if a node could not be queried.
        #[arg(long, conflicts_with = "copies")]
        topic: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        broker: Broker,
    },
}

/// The name of a copy: its node, shard and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyName {
    node: NodeId,
    address: CopyAddress,
}

impl fmt::Display for CopyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CopyAddress { shard, number, .. } = self.address;
        write!(f, "{}.{}.{number}", self.node.0, shard.0)
    }
}

fn parse_name(text: &str) -> Result<CopyName, String> {
    let parse = || {
        let (node, rest) = text.split_once('.')?;
        let (shard, number) = rest.split_once('.')?;
        let mut address = CopyAddress::default();
        address.shard = ShardId(shard.parse().ok()?);
        address.number = number.parse().ok()?;
        let node = NodeId(node.parse().ok()?);
        Some(CopyName { node, address })
    };
    parse().ok_or_else(|| "expected a name like 2.0.1, from 'cluster set-aside list'".to_owned())
}

/// A copy and the node that has it.
type Found = (NodeId, ListedCopy);
/// A node and the reason why it could not be queried.
type Unknown = (NodeId, String);

pub fn run(command: &SetAside, connector: &Connector) -> Result<u8, Failure> {
    match command {
        SetAside::List { broker } => list(broker, connector),
        SetAside::Restore { copy, to, broker } => {
            let mut client = connect(broker, connector, copy.node)?;
            let found = select(&copies_of(&mut client)?, *copy)?;
            restore::run(&mut client, *copy, &found, to.as_deref(), broker)
        }
        SetAside::Delete {
            copies,
            topic,
            confirmation,
            broker,
        } => delete(
            copies.clone(),
            topic.as_deref(),
            confirmation,
            broker,
            connector,
        ),
    }
}

/// Returns the copies of all nodes, and the nodes that could not be queried.
fn find_all(broker: &Broker, connector: &Connector) -> Result<(Vec<Found>, Vec<Unknown>), Failure> {
    let cluster = broker.connect(connector)?.describe_cluster(&[])?;
    let brokers = cluster.brokers.iter();
    let nodes =
        BTreeMap::from_iter(brokers.filter_map(|it| Some((NodeId::named_by(it.broker_id.0)?, it))));
    let (mut found, mut unknown) = (Vec::new(), Vec::new());
    for (node, it) in nodes {
        let client = match it.is_fenced {
            true => Err(Failure::failed("it is down")),
            false => connector.connect_advertised(&address_of(it.host.as_str(), it.port)),
        };
        match client.and_then(|mut client| copies_of(&mut client)) {
            Ok(copies) => found.extend(copies.into_iter().map(|copy| (node, copy))),
            Err(failure) => unknown.push((node, failure.message)),
        }
    }
    Ok((found, unknown))
}

fn list(broker: &Broker, connector: &Connector) -> Result<u8, Failure> {
    let (found, unknown) = find_all(broker, connector)?;
    match broker.output {
        Output::Text if found.is_empty() && unknown.is_empty() => {
            print_line("No records are set aside.")?
        }
        Output::Text => {
            if !found.is_empty() {
                print_line(table(&found))?;
            }
            for (node, why) in &unknown {
                print_line(format!("Node {} could not be queried: {why}", node.0))?;
            }
        }
        Output::Json => print_line(json!({
            "copies": Vec::from_iter(found.iter().map(to_json)),
            "unknown_brokers": Vec::from_iter(unknown.iter().map(|it| it.0.broker_id())),
        }))?,
    }
    Ok(if unknown.is_empty() { 0 } else { TRY_AGAIN })
}

/// Deletes the named copies or those of a topic, once all of them are known to exist.
fn delete(
    mut names: Vec<CopyName>,
    topic: Option<&str>,
    confirmation: &Confirmation,
    broker: &Broker,
    connector: &Connector,
) -> Result<u8, Failure> {
    let mut exit_code = 0;
    if let Some(topic) = topic {
        let (all, unknown) = find_all(broker, connector)?;
        names.extend(all.iter().filter(|it| it.1.topic == topic).map(name_of));
        for (node, why) in unknown {
            eprintln!("thalweg: node {} could not be queried: {why}", node.0);
            exit_code = TRY_AGAIN;
        }
    }
    let (mut nodes, mut found) = (BTreeMap::new(), Vec::new());
    for name in names {
        if let Entry::Vacant(entry) = nodes.entry(name.node) {
            let mut client = connect(broker, connector, name.node)?;
            entry.insert((copies_of(&mut client)?, client));
        }
        let copy = (name.node, select(&nodes[&name.node].0, name)?);
        if !found.contains(&copy) {
            found.push(copy);
        }
    }
    let plan = confirmation.review(found.iter().map(|it| loss_of(name_of(it), &it.1)));
    for (node, copy) in found.iter().filter(|_| plan.is_confirmed()) {
        let (_, client) = nodes.get_mut(node).expect("it was listed");
        client.delete_set_aside(copy)?;
    }
    let json = json!({ "copies": Vec::from_iter(found.iter().map(to_json)) });
    plan.print(broker, deletion_text(&found, plan.is_confirmed()), json)?;
    Ok(exit_code)
}

/// Names what the deletion of a copy gives up: `2.0.1@3000` for the records below offset 3000. Even
/// a complete copy grows, if its replica must later set more of the same log aside. Deleting an
/// incomplete one gives up the rest of the replica, however far the copying has come.
fn loss_of(name: CopyName, copy: &ListedCopy) -> String {
    match copy.is_incomplete {
        true => format!("{name}@incomplete"),
        false => format!("{name}@{}", copy.end_offset),
    }
}

fn deletion_text(found: &[Found], is_executed: bool) -> String {
    if found.is_empty() {
        return "No copy of this topic was found.".to_owned();
    }
    let heading = match is_executed {
        true => "Deleted",
        false => "These records would be deleted for good",
    };
    let mut text = format!("{heading}:\n{}", table(found));
    for one in found.iter().filter(|(_, copy)| copy.is_incomplete) {
        text += &format!(
            "\nWARNING: {} shows only the offsets copied so far. Deleting it also gives up the \
             rest of that replica, from offset {} on.",
            name_of(one),
            one.1.end_offset
        );
    }
    text
}

fn connect(broker: &Broker, connector: &Connector, node: NodeId) -> Result<Client, Failure> {
    broker
        .connect(connector)?
        .connect_other(|_| node.broker_id())
}

/// Returns all copies of the client's node.
fn copies_of(client: &mut Client) -> Result<Vec<ListedCopy>, Failure> {
    let copies = client.list_set_aside()?.map(|all| all.copies);
    copies.ok_or_else(|| Failure::failed("its version sets no records aside"))
}

fn select(copies: &[ListedCopy], name: CopyName) -> Result<ListedCopy, Failure> {
    let found = copies.iter().find(|copy| copy.address == name.address);
    found.cloned().ok_or_else(|| {
        Failure::failed(format!(
            "there is no copy {name}; 'thalweg cluster set-aside list' shows all"
        ))
    })
}

fn name_of((node, copy): &Found) -> CopyName {
    let (node, address) = (*node, copy.address);
    CopyName { node, address }
}

fn table(found: &[Found]) -> Table {
    let mut table = Table::new(&["COPY", "TOPIC", "PARTITION", "OFFSETS", "BYTES", "STATE"]);
    for one in found {
        let copy = &one.1;
        table.row(vec![
            name_of(one).to_string(),
            shown(&copy.topic).into_owned(),
            copy.partition.to_string(),
            match copy.start_offset < copy.end_offset {
                true => format!("{} to {}", copy.start_offset, copy.end_offset - 1),
                false => "none".to_owned(),
            },
            copy.bytes.to_string(),
            match copy.is_incomplete {
                true => "being copied, or waiting for disk space or a leader".to_owned(),
                false => "kept".to_owned(),
            },
        ]);
    }
    table
}

fn to_json(one: &Found) -> Value {
    let (node, copy) = one;
    json!({
        "copy": name_of(one).to_string(),
        "broker": node.broker_id(),
        "topic": copy.topic,
        "partition": copy.partition,
        "start_offset": copy.start_offset,
        "end_offset": copy.end_offset,
        "bytes": copy.bytes,
        "is_incomplete": copy.is_incomplete,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_names_the_uncopied_records_of_an_incomplete_copy() {
        let found = [(2, false), (3, true)].map(|(node, is_incomplete)| {
            let mut copy = ListedCopy::default();
            (copy.end_offset, copy.is_incomplete) = (7, is_incomplete);
            (NodeId(node), copy)
        });

        let text = deletion_text(&found, false);

        assert_eq!(text.matches("WARNING").count(), 1, "{text}");
        assert!(text.contains("\nWARNING: 3.0.0 "), "{text}");
        assert!(text.ends_with("from offset 7 on."), "{text}");
        let losses = found.map(|it| loss_of(name_of(&it), &it.1));
        assert_eq!(losses, ["2.0.0@7", "3.0.0@incomplete"]);
    }

    #[test]
    fn a_name_is_read_as_it_is_shown_and_nothing_else_is_a_name() {
        let shown = parse_name("2.0.17").map(|name| name.to_string());

        assert_eq!(shown.as_deref(), Ok("2.0.17"));
        for wrong in ["", "2", "2.0", "2.0.1.1", "a.0.1", "2.-1.1", "70000.0.1"] {
            assert!(parse_name(wrong).is_err(), "{wrong}");
        }
    }
}
