//! `thalweg transaction`: lists, describes and aborts transactions.
//!
//! Coordinators report the transactions they know; `hanging` finds those that no coordinator knows.

mod hanging;

use std::collections::BTreeMap;

use clap::Subcommand;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::client::{NEWEST, check, shown, text};
use super::coordinator::{Coordinator, call_each};
use super::retry::with_retries;
use super::table::Table;
use super::{Failure, escape, print_line};
use hanging::HANGING;
use thalweg_shard::TRANSACTION_CLIENT_TAG;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::describe_transactions_response::TransactionState;
use thalweg_wire::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, TransactionalId,
};

/// The transaction timeout that InitProducerId requires. The next producer with this id overrides
/// it.
const TIMEOUT_MS: i32 = 60_000;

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
pub fn run(command: &Transaction) -> Result<u8, Failure> {
    match command {
        Transaction::List { all, broker } => list(*all, broker),
        Transaction::Describe { id, broker } => describe(id, broker),
        Transaction::Abort { id, broker } => abort(id, broker),
    }
    .map(|()| 0)
}

/// The state of a transactional id, or a hanging transaction that has no id.
struct TransactionInfo {
    id: Option<String>,
    state: String,
    /// The client using the id. Empty unless the broker is Thalweg.
    client: String,
    producer: (i64, i16),
    timeout_ms: i32,
    /// The transaction's start time in milliseconds since the Unix epoch, if one has started.
    start_time_ms: Option<i64>,
    partitions: Vec<(String, i32)>,
    /// The first offset of a hanging transaction.
    start_offset: Option<i64>,
}

impl TransactionInfo {
    fn is_open(&self) -> bool {
        matches!(
            self.state.as_str(),
            "Ongoing" | "PrepareCommit" | "PrepareAbort" | HANGING
        )
    }

    fn start_time(&self) -> String {
        let at = self.start_time_ms.map(Timestamp::from_millisecond);
        let at = at.and_then(Result::ok);
        at.map_or_else(|| "-".to_owned(), |at| format!("{at:.0}"))
    }

    fn client(&self) -> &str {
        match self.client.as_str() {
            "" => "-",
            known => known,
        }
    }

    fn json(&self) -> Value {
        json!({
            "transactionalId": self.id,
            "state": self.state,
            "client": (!self.client.is_empty()).then_some(&self.client),
            "producerId": self.producer.0,
            "producerEpoch": self.producer.1,
            "timeoutMs": self.timeout_ms,
            "startTimeMs": self.start_time_ms,
            "partitions": self.partitions,
            "startOffset": self.start_offset,
        })
    }
}

fn list(all: bool, broker: &Broker) -> Result<(), Failure> {
    let server = &broker.bootstrap_server;
    // List open transactions both before and after querying the coordinators, so that one that is
    // just starting or ending is not mistaken for hanging.
    let open = hanging::open(server)?;
    let mut found = coordinated(server)?;
    let mut unknown = hanging::unknown(open, &found);
    if !unknown.is_empty() {
        let still_open = hanging::open(server)?;
        unknown.retain(|one| still_open.contains(one));
    }
    found.retain(|one| all || one.is_open());
    found.extend(unknown.into_iter().map(TransactionInfo::from));
    found.sort_by_key(|one| (!one.is_open(), one.start_time_ms));
    print(&found, broker.output)
}

/// Returns the transactions known to any coordinator.
fn coordinated(server: &str) -> Result<Vec<TransactionInfo>, Failure> {
    let request = ListTransactionsRequest::default();
    let mut found = BTreeMap::new();
    for result in call_each(server, &request, |reply| reply.error_code)? {
        let (mut client, reply) = result?;
        let states = reply.transaction_states.into_iter();
        let ids: Vec<TransactionalId> = states.map(|it| it.transactional_id).collect();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let (_, reply) = client.call(&request)?;
        // Skip ids that have expired or moved to another coordinator.
        let known = reply.transaction_states.into_iter();
        let known = known.filter(|it| it.error_code == 0).map(read);
        found.extend(known.map(|one| (one.id.clone(), one)));
    }
    Ok(found.into_values().collect())
}

fn print(found: &[TransactionInfo], output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        return print_line(json!(
            found.iter().map(TransactionInfo::json).collect::<Vec<_>>()
        ));
    }
    let headings = ["transactional id", "state", "client", "began", "partitions"];
    let mut table = Table::new(&headings);
    for one in found {
        let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, partition) in &one.partitions {
            topics.entry(topic).or_default().push(partition.to_string());
        }
        let topics = topics.iter();
        let topics = topics.map(|(topic, partitions)| format!("{topic}:{}", partitions.join(",")));
        table.row(vec![
            one.id.clone().unwrap_or_else(|| "-".to_owned()),
            one.state.clone(),
            one.client().to_owned(),
            one.start_time(),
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

fn describe(id: &str, broker: &Broker) -> Result<(), Failure> {
    let mut coordinator = Coordinator::of_transactions(&broker.bootstrap_server, id)?;
    let found = described(&mut coordinator, id)?;
    if broker.output == Output::Json {
        return print_line(found.json());
    }
    print_line(escape::name(&format!(
        "Transactional id: {id}  State: {}  Client: {}  Began: {}  Timeout: {} ms  Producer: {}, \
         epoch {}",
        found.state,
        found.client(),
        found.start_time(),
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

fn described(coordinator: &mut Coordinator, id: &str) -> Result<TransactionInfo, Failure> {
    let ids = vec![TransactionalId(text(id))];
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let reply = coordinator.call(&request, NEWEST, |reply| {
        let first = reply.transaction_states.first();
        first.map_or(0, |state| state.error_code)
    })?;
    let state = reply.transaction_states.into_iter().next();
    let unknown = ErrorCode::TransactionalIdNotFound.code();
    let Some(state) = state.filter(|state| state.error_code != unknown) else {
        return Err(Failure::failed(format!(
            "there is no transactional id {}; 'thalweg transaction list --all' shows the \
             existing ids",
            shown(id)
        )));
    };
    check(state.error_code, None, &shown(id))?;
    Ok(read(state))
}

fn read(state: TransactionState) -> TransactionInfo {
    let client = state
        .unknown_tagged_fields
        .get(&(TRANSACTION_CLIENT_TAG as i32));
    let topics = state.topics.into_iter().flat_map(|topic| {
        let name = topic.topic.0.to_string();
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| (name.clone(), partition))
    });
    let mut partitions: Vec<(String, i32)> = topics.collect();
    partitions.sort();
    TransactionInfo {
        id: Some(state.transactional_id.0.to_string()),
        state: state.transaction_state.to_string(),
        client: client.map_or_else(String::new, |it| String::from_utf8_lossy(it).into_owned()),
        producer: (state.producer_id.0, state.producer_epoch),
        timeout_ms: state.transaction_timeout_ms,
        start_time_ms: (state.transaction_start_time_ms >= 0)
            .then_some(state.transaction_start_time_ms),
        partitions,
        start_offset: None,
    }
}

/// Aborts the open transaction by sending InitProducerId, which also fences its producer.
fn abort(id: &str, broker: &Broker) -> Result<(), Failure> {
    let mut coordinator = Coordinator::of_transactions(&broker.bootstrap_server, id)?;
    let found = described(&mut coordinator, id)?;
    if found.state != "Ongoing" {
        return Err(Failure::failed(format!(
            "{} has no transaction that could be aborted: its state is {}",
            shown(id),
            found.state
        )));
    }
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(id))))
        .with_transaction_timeout_ms(TIMEOUT_MS);
    with_retries(|| {
        let reply = coordinator.call(&request, NEWEST, |reply| reply.error_code)?;
        check(reply.error_code, None, &shown(id))
    })?;
    match broker.output {
        Output::Text => print_line(escape::name(&format!(
            "Aborted the transaction of {id}. Its client ({}) is fenced until it initializes \
             again.",
            found.client()
        ))),
        Output::Json => print_line(json!({ "aborted": id })),
    }
}
