//! `thalweg transaction`: lists, describes and aborts transactions.

use std::collections::BTreeMap;

use clap::Subcommand;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::table::Table;
use super::{Failure, escape, print_line};
use thalweg_client::Connector;
use thalweg_client::admin::transactions::{CLIENT_TAG, HANGING, TransactionInfo};

// The client may not depend on the broker, so each defines the tag.
const _: () = assert!(CLIENT_TAG == thalweg_shard::TRANSACTION_CLIENT_TAG as i32);

#[derive(Debug, Subcommand)]
pub enum Transaction {
    /// List open transactions, oldest first. They block read_committed consumers.
    #[command(after_help = "Example:\n  thalweg transaction list")]
    List {
        /// Include transactional ids without an open transaction.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        broker: Broker,
    },
    /// Show the client that uses a transactional id, and the partitions in its transaction.
    #[command(after_help = "Example:\n  thalweg transaction describe billing-1")]
    Describe {
        #[arg(value_name = "TRANSACTIONAL_ID")]
        id: String,
        #[command(flatten)]
        broker: Broker,
    },
    /// Abort an open transaction and fence its producer.
    #[command(after_help = "Example:\n  thalweg transaction abort billing-1")]
    Abort {
        #[arg(value_name = "TRANSACTIONAL_ID")]
        id: String,
        #[command(flatten)]
        broker: Broker,
    },
}

/// Runs a `transaction` subcommand.
pub fn run(command: &Transaction, connector: &Connector) -> Result<u8, Failure> {
    match command {
        Transaction::List { all, broker } => list(*all, broker, connector),
        Transaction::Describe { id, broker } => describe(id, broker, connector),
        Transaction::Abort { id, broker } => abort(id, broker, connector),
    }
    .map(|()| 0)
}

fn start_time(info: &TransactionInfo) -> String {
    let at = info.start_time_ms.map(Timestamp::from_millisecond);
    let at = at.and_then(Result::ok);
    at.map_or_else(|| "-".to_owned(), |at| format!("{at:.0}"))
}

fn client(info: &TransactionInfo) -> &str {
    match info.client.as_str() {
        "" => "-",
        name => name,
    }
}

fn to_json(info: &TransactionInfo) -> Value {
    json!({
        "transactionalId": info.id,
        "state": info.state,
        "client": (!info.client.is_empty()).then_some(&info.client),
        "producerId": info.producer.0,
        "producerEpoch": info.producer.1,
        "timeoutMs": info.timeout_ms,
        "startTimeMs": info.start_time_ms,
        "partitions": info.partitions,
        "startOffset": info.start_offset,
    })
}

fn list(all: bool, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let mut found = broker.admin(connector).list_transactions()?;
    found.retain(|one| all || one.is_open());
    found.sort_by_key(|one| (!one.is_open(), one.start_time_ms));
    if broker.output == Output::Json {
        return print_line(Value::from_iter(found.iter().map(to_json)));
    }
    let headings = ["transactional id", "state", "client", "began", "partitions"];
    let mut table = Table::new(&headings);
    for one in &found {
        let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, partition) in &one.partitions {
            topics.entry(topic).or_default().push(partition.to_string());
        }
        let topics = topics.iter();
        let topics = topics.map(|(topic, partitions)| format!("{topic}:{}", partitions.join(",")));
        table.row(vec![
            one.id.clone().unwrap_or_else(|| "-".to_owned()),
            one.state.clone(),
            client(one).to_owned(),
            start_time(one),
            topics.collect::<Vec<_>>().join(" "),
        ]);
    }
    print_line(table)?;
    let Some((one, first)) = found.iter().find_map(|one| Some((one, one.start_offset?))) else {
        return Ok(());
    };
    let (topic, partition) = &one.partitions[0];
    print_line(format_args!(
        "No coordinator knows the transactions called {HANGING}, and none will end them. Abort \
         them with Kafka's tool:\n  kafka-transactions.sh --bootstrap-server HOST:PORT abort \
         --topic {topic} --partition {partition} --start-offset {first}"
    ))
}

fn describe(id: &str, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let found = broker.admin(connector).describe_transaction(id)?;
    if broker.output == Output::Json {
        return print_line(to_json(&found));
    }
    print_line(escape::name(&format!(
        "Transactional id: {id}  State: {}  Client: {}  Began: {}  Timeout: {} ms  Producer: {}, \
         epoch {}",
        found.state,
        client(&found),
        start_time(&found),
        found.timeout_ms,
        found.producer.0,
        found.producer.1
    )))?;
    let mut table = Table::new(&["topic", "partition"]);
    for (topic, partition) in &found.partitions {
        table.row(vec![topic.clone(), partition.to_string()]);
    }
    if found.partitions.is_empty() {
        Ok(())
    } else {
        print_line(table)
    }
}

fn abort(id: &str, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let found = broker.admin(connector).abort_transaction(id)?;
    let text = format!(
        "Aborted the transaction of {id}. Its client ({}) is fenced until it initializes again.",
        client(&found)
    );
    broker.print(escape::name(&text), json!({ "aborted": id }))
}
