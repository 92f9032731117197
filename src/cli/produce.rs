//! `thalweg produce`: sends lines of standard input to a topic as records.
//!
//! `lines` splits the input, and `input` reads ahead.

mod input;
mod lines;

use std::io::IsTerminal;
use std::time::Duration;

use serde_json::json;

use super::arguments::{Compression, Output, Produce};
use super::{Failure, hint, print_line};
use input::{Input, Line, LineFormat};
use thalweg_client::producer::ACKS_NONE;
use thalweg_client::{Admin, Cluster, Connector, Producer, ProducerConfig, ProducerRecord};
use thalweg_wire::batch::Codec;

/// How often the connection is checked while waiting for interactive input.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Sends every line of standard input. Returns once all are acknowledged (sent, with `--acks 0`).
pub fn run(options: &Produce, connector: &Connector) -> Result<u8, Failure> {
    let (servers, create) = (&options.broker.bootstrap_server, true);
    let cluster = Cluster::open(connector, servers, &options.topic, create)?;
    if let Some(partition) = options.partition {
        cluster.check_partition(partition)?;
    }
    let format = LineFormat {
        key_separator: options.key_separator.clone(),
        allows_missing_key: options.allow_missing_key,
        raw: options.raw,
    };
    let is_interactive = std::io::stdin().is_terminal();
    if is_interactive {
        let topic = &options.topic;
        hint(&format!(
            "Each line that you type is a record of {topic}; Ctrl-D ends it."
        ));
    }
    let input = Input::read(format, std::io::stdin());
    let mut producer = Producer::new(cluster, config_of(options));
    let ended = send_all(&input, is_interactive, options.partition, &mut producer);
    if let Some(changed) = input.conversions().warning() {
        eprintln!("thalweg: {changed}");
    }
    let sent = producer.sent;
    ended.map_err(|mut failure| {
        let done = match options.acks {
            ACKS_NONE => "sent",
            _ => "acknowledged",
        };
        failure.message += &format!("; records {done} before: {sent}");
        failure
    })?;
    report(options, sent)?;
    Ok(0)
}

fn config_of(options: &Produce) -> ProducerConfig {
    let mut config = ProducerConfig::default();
    config.acks = options.acks;
    config.codec = match options.compression {
        Compression::None => Codec::None,
        Compression::Gzip => Codec::Gzip,
        Compression::Snappy => Codec::Snappy,
        Compression::Lz4 => Codec::Lz4,
        Compression::Zstd => Codec::Zstd,
    };
    for (name, value) in options.headers.clone() {
        config.headers.push((name, Some(value.into_bytes())));
    }
    config.record_noun = "line";
    config
}

fn send_all(
    input: &Input,
    is_interactive: bool,
    partition: Option<i32>,
    producer: &mut Producer,
) -> Result<(), Failure> {
    let overhead = producer.bytes_of(&ProducerRecord::default());
    let record_of = |line: Line| {
        let mut record = ProducerRecord::new(line.number, line.key, Some(line.value));
        record.partition = partition;
        record
    };
    loop {
        while is_interactive && input.is_idle_for(CONNECTION_CHECK_INTERVAL) {
            producer.cluster.check_connection();
        }
        // The lines read while the previous request was in flight form the next batch.
        match input.take(producer.batch_bytes_max, |line| overhead + line.bytes())? {
            Some(lines) => producer.send(&Vec::from_iter(lines.into_iter().map(record_of)))?,
            None => return Ok(()),
        }
    }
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
pub fn send_lines(admin: &Admin, topic: &str, lines: &[&str]) -> Result<(), Failure> {
    let mut config = ProducerConfig::default();
    config.record_noun = "line";
    let values = lines.iter().map(|line| Some(line.as_bytes().to_vec()));
    let record = |(number, value)| ProducerRecord::new(number, None, value);
    let records = Vec::from_iter((1..).zip(values).map(record));
    Producer::new(admin.leaders_of(topic)?, config).send(&records)
}
