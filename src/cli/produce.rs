//! `thalweg produce`: sends lines of standard input to a topic as records.
//!
//! `lines` splits the input, `input` reads ahead, and `sender` sends the buffered lines.

mod input;
mod lines;
mod outgoing;
mod sender;

use std::io::IsTerminal;
use std::time::Duration;

use serde_json::json;

use super::arguments::{Broker, Compression, Output, Produce};
use super::cluster::Cluster;
use super::{Failure, hint, print_line};
use input::{Input, InputWarnings, Line};
use sender::Sender;

pub(crate) use outgoing::Outgoing;

/// acks=0: the broker sends no response, not even for errors.
const ACKS_NONE: i16 = 0;
/// acks=all: acknowledged by all in-sync replicas.
const ACKS_ALL: i16 = -1;

/// How often the connection is checked while waiting for interactive input.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Sends every line of standard input. Returns once all are acknowledged (sent, with `--acks 0`).
pub fn run(options: &Produce) -> Result<u8, Failure> {
    let create = true;
    let mut cluster = Cluster::connect(&options.broker.bootstrap_server, &options.topic, create)?;
    if let Some(partition) = options.partition {
        cluster.check_partition(partition)?;
    }
    let separator = options.key_separator.clone().map(String::into_bytes);
    let is_interactive = std::io::stdin().is_terminal();
    if is_interactive {
        let topic = &options.topic;
        hint(&format!(
            "Each line that you type is a record of {topic}; Ctrl-D ends it."
        ));
    }
    let input = Input::read(separator, options.raw, std::io::stdin());
    let mut sender = Sender::new(options);
    let ended = send_all(&input, is_interactive, &mut sender, &mut cluster);
    warn_about_input(input.warnings(), options);
    let sent = sender.sent;
    ended.map_err(|failure| {
        let done = match options.acks {
            ACKS_NONE => "sent",
            _ => "acknowledged",
        };
        Failure {
            message: format!("{}; records {done} before: {sent}", failure.message),
            ..failure
        }
    })?;
    report(options, sent)?;
    Ok(0)
}

fn send_all(
    input: &Input,
    is_interactive: bool,
    sender: &mut Sender<'_>,
    cluster: &mut Cluster,
) -> Result<(), Failure> {
    loop {
        while is_interactive && input.is_idle_for(CONNECTION_CHECK_INTERVAL) {
            cluster.check_connection();
        }
        // The lines read while the previous request was in flight form the next batch.
        match input.take(sender.batch_bytes_max, |line| sender.bytes_of(line))? {
            Some(lines) => sender.send(cluster, &lines)?,
            None => return Ok(()),
        }
    }
}

/// Warns about converted input and lines without a key. Prints even without a terminal, because the
/// records are already stored.
fn warn_about_input(remarks: InputWarnings, options: &Produce) {
    if let Some(changed) = remarks.conversions.warning() {
        eprintln!("thalweg: {changed}");
    }
    let lines = match remarks.keyless {
        0 => return,
        1 => "1 line has".to_owned(),
        count => format!("{count} lines have"),
    };
    let separator = options.key_separator.as_deref().unwrap_or_default();
    eprintln!(
        "thalweg: {lines} no '{}', line {} first: sent as records without a key",
        separator.escape_debug(),
        remarks.first_keyless
    );
}

fn report(options: &Produce, sent: u64) -> Result<(), Failure> {
    let confirmed = options.acks != ACKS_NONE;
    match (options.broker.output, confirmed) {
        (Output::Text, true) if sent == 1 => eprintln!("1 record acknowledged."),
        (Output::Text, true) => eprintln!("{sent} records acknowledged."),
        (Output::Text, false) => {
            eprintln!("{sent} records sent; none was acknowledged, as --acks 0 asks for.");
        }
        (Output::Json, _) => {
            let acknowledged = if confirmed { sent } else { 0 };
            let topic = &options.topic;
            let summary = json!({ "topic": topic, "sent": sent, "acknowledged": acknowledged });
            return print_line(summary);
        }
    }
    Ok(())
}

/// Sends `lines` as values to `topic`; returns once all are acknowledged.
pub fn send_lines(broker: &Broker, topic: &str, lines: &[&str]) -> Result<(), Failure> {
    let options = default_options(broker.clone(), topic);
    let mut cluster = Cluster::connect(&broker.bootstrap_server, topic, false)?;
    let lines: Vec<Line> = (1..)
        .zip(lines)
        .map(|(number, line)| Line::split(number, line.as_bytes(), None))
        .collect();
    Sender::new(&options).send(&mut cluster, &lines)
}

/// Sends `records` to the cluster's topic; returns once all are acknowledged. A resent batch
/// is not duplicated.
pub(crate) fn send_records(
    cluster: &mut Cluster,
    records: &[impl Outgoing],
) -> Result<(), Failure> {
    let broker = Broker {
        bootstrap_server: cluster.servers(),
        output: Output::Json,
    };
    let options = default_options(broker, &cluster.topic);
    Sender::send_once(&options, cluster, records)
}

fn default_options(broker: Broker, topic: &str) -> Produce {
    Produce {
        topic: topic.to_owned(),
        key_separator: None,
        headers: Vec::new(),
        compression: Compression::None,
        acks: ACKS_ALL,
        partition: None,
        raw: false,
        broker,
    }
}
