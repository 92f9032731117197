//! `thalweg client`: list and describe, from the console's figures of the last minute.

use clap::{Args, Subcommand};
use serde_json::Value;

use crate::arguments::Output;
use crate::table::Table;
use crate::top::ConsoleFlags;
use crate::top::columns::{Kind, text};
use crate::{Failure, escape, help_texts, print_line};
use thalweg_base::Quoted;
use thalweg_client::Connector;

/// A heading, the JSON pointer to its figure in a row of the API, and how that is written.
type Field = (&'static str, &'static str, Kind);

const COLUMNS: [Field; 10] = [
    ("client", "/client_id", Kind::Name),
    ("user", "/user", Kind::Name),
    ("host", "/host", Kind::Name),
    ("library", "/software", Kind::Name),
    ("records in/s", "/producer/records_per_second", Kind::Rate),
    ("per batch", "/producer/records_per_batch", Kind::Rate),
    ("age", "/producer/age_seconds", Kind::Seconds),
    ("records out/s", "/consumer/records_per_second", Kind::Rate),
    ("readable for", "/consumer/readable_seconds", Kind::Seconds),
    ("connects/s", "/new_connections_per_second", Kind::Rate),
];

#[rustfmt::skip]
const DETAILS: [Field; 20] = [
    ("library", "/software", Kind::Name),
    ("connections", "/connections", Kind::Exact),
    ("new connections/s", "/new_connections_per_second", Kind::Rate),
    ("new producer ids/s", "/new_producer_ids_per_second", Kind::Rate),
    ("requests/s", "/requests_per_second", Kind::Rate),
    ("errors/s", "/errors_per_second", Kind::Rate),
    ("throttled", "/throttled_share", Kind::Share),
    ("records in/s", "/producer/records_per_second", Kind::Rate),
    ("in/s", "/producer/bytes_per_second", Kind::Bytes),
    ("records per batch", "/producer/records_per_batch", Kind::Rate),
    ("acks", "/producer/acks", Kind::Name),
    ("codec", "/producer/codec", Kind::Name),
    ("age on arrival", "/producer/age_seconds", Kind::Seconds),
    ("acknowledged after", "/producer/ack_seconds", Kind::Seconds),
    ("records out/s", "/consumer/records_per_second", Kind::Rate),
    ("out/s", "/consumer/bytes_per_second", Kind::Bytes),
    ("min bytes", "/consumer/min_bytes", Kind::Exact),
    ("max wait", "/consumer/max_wait_seconds", Kind::Seconds),
    ("time between fetches", "/consumer/fetch_interval_seconds", Kind::Seconds),
    ("readable for", "/consumer/readable_seconds", Kind::Seconds),
];

#[derive(Clone, Debug, Subcommand)]
pub enum Client {
    /// List the clients of the last minute, and what makes them slow.
    #[command(after_help = help_texts::CLIENT_LIST)]
    List {
        /// Show only clients whose id, user, host or library contains this text.
        #[arg(long, value_name = "TEXT")]
        filter: Option<String>,
        /// Show only clients of this topic.
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
        /// The most clients to show; those with the most requests come first.
        #[arg(long, value_name = "N", default_value = "100")]
        #[arg(value_parser = clap::value_parser!(u16).range(1..=1_000))]
        limit: u16,
        #[command(flatten)]
        source: Source,
    },
    /// Show a client's settings, rates and delays, for each of its users and hosts.
    #[command(after_help = "Example:\n  thalweg client describe checkout --format json")]
    Describe {
        /// The client id.
        id: String,
        /// Show only this user's client.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Show only the client at this IP address.
        #[arg(long, value_name = "ADDRESS")]
        host: Option<String>,
        #[command(flatten)]
        source: Source,
    },
}

/// Flags of the commands that print figures of the console once.
#[derive(Args, Clone, Debug)]
pub struct Source {
    #[command(flatten)]
    pub console: ConsoleFlags,
    /// Output format.
    #[arg(long, visible_alias = "format", value_enum, value_name = "FORMAT")]
    #[arg(default_value = "text")]
    pub output: Output,
}

/// Runs a `client` subcommand.
pub fn run(command: &Client, connector: &Connector) -> Result<u8, Failure> {
    match command {
        Client::List {
            filter,
            topic,
            limit,
            source,
        } => {
            let query = [("filter", filter.as_ref()), ("topic", topic.as_ref())];
            let list = source.clients(connector, &query, *limit)?;
            match source.output {
                Output::Json => print_line(list),
                Output::Text => print_line(list_text(&list, filter.is_some() || topic.is_some())),
            }
        }
        Client::Describe {
            id,
            user,
            host,
            source,
        } => {
            let query = [
                ("client_id", Some(id)),
                ("user", user.as_ref()),
                ("host", host.as_ref()),
            ];
            let list = source.clients(connector, &query, 1_000)?;
            let descriptions = Vec::from_iter(items(&list["rows"]).map(description));
            match source.output {
                _ if descriptions.is_empty() => Err(Failure::failed(format!(
                    "no client {} was seen in the last minute; 'thalweg client list' shows those \
                     that were",
                    Quoted(id)
                ))),
                Output::Json => print_line(&list["rows"]),
                Output::Text => print_line(descriptions.join("\n\n")),
            }
        }
    }
    .map(|()| 0)
}

impl Source {
    /// Returns the response of the route `clients`.
    fn clients(
        &self,
        connector: &Connector,
        query: &[(&str, Option<&String>)],
        limit: u16,
    ) -> Result<Value, Failure> {
        let limit = limit.to_string();
        let given = query.iter().filter_map(|it| Some((it.0, it.1?.as_str())));
        let order = [("sort", "requests_per_second"), ("order", "desc")];
        let query = Vec::from_iter(given.chain(order).chain([("limit", &*limit)]));
        let mut api = self.console.connect(connector)?;
        api.require("clients", &query)
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Formats a figure of the API, in which null is unknown.
pub(crate) fn figure(kind: Kind, value: &Value) -> String {
    match value {
        Value::Null => "unknown".to_owned(),
        value => text(kind, value),
    }
}

/// Returns a finding's line, with its client if it names one.
pub(crate) fn finding_line(finding: &Value) -> String {
    let [id, host, message] = ["client_id", "host", "message"].map(|it| finding[it].as_str());
    let client = id.zip(host).map(|(id, host)| format!("{id} at {host}: "));
    let line = client.unwrap_or_default() + message.unwrap_or_default();
    format!("  {}", escape::name(&line))
}

/// Returns the table and the findings: all of the cluster, or only those of a selection's rows.
fn list_text(list: &Value, is_selection: bool) -> String {
    let mut table = Table::new(&COLUMNS.map(|(heading, _, _)| heading));
    for row in items(&list["rows"]) {
        let cell = |(_, pointer, kind): Field| match row.pointer(pointer) {
            Some(value) => figure(kind, value),
            None => "-".to_owned(),
        };
        table.row(COLUMNS.map(cell).into());
    }
    let findings: Vec<&Value> = match is_selection {
        true => Vec::from_iter(items(&list["rows"]).flat_map(|row| items(&row["findings"]))),
        false => items(&list["findings"]).collect(),
    };
    let mut lines = vec![table.to_string()];
    lines.extend((!findings.is_empty()).then(|| "\nFindings:".to_owned()));
    lines.extend(findings.into_iter().map(finding_line));
    let shown = items(&list["rows"]).count();
    if list["total"] != shown {
        lines.push(format!("\nThese are {shown} of {} clients.", list["total"]));
    }
    if list["is_truncated"] == true {
        lines.push("\nThere are too many clients, so the lightest are left out.".to_owned());
    }
    if list["is_partial"] == true {
        lines.push("\nA node does not report, so its clients are missing.".to_owned());
    }
    lines.join("\n")
}

fn description(row: &Value) -> String {
    let [id, user, host] = ["client_id", "user", "host"].map(|it| row[it].as_str().unwrap_or(""));
    let mut table = Table::new(&["figure", "last minute"]);
    for (name, field) in [("produces to", "produces"), ("consumes from", "consumes")] {
        let topics = Vec::from_iter(items(&row[field]).filter_map(Value::as_str));
        if !topics.is_empty() {
            table.row(vec![name.to_owned(), topics.join(", ")]);
        }
    }
    for (name, pointer, kind) in DETAILS {
        if let Some(value) = row.pointer(pointer) {
            table.row(vec![name.to_owned(), figure(kind, value)]);
        }
    }
    let heading = escape::name(&format!("Client: {id}  User: {user}  Host: {host}"));
    let messages = items(&row["findings"]).filter_map(|finding| finding["message"].as_str());
    let mut lines = vec![heading, table.to_string()];
    lines.extend(messages.map(|message| format!("Finding: {}", escape::name(message))));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_client_id_can_neither_control_the_terminal_nor_begin_a_line() {
        let id = "a\x1b[2J\nforged";
        let findings = json!([{"client_id": id, "host": "h", "message": format!("Member {id}")}]);
        let row = json!({"client_id": id, "software": id, "findings": findings});
        let list = json!({"total": 1, "rows": [row], "findings": findings});

        for text in [list_text(&list, false), description(&row)] {
            assert_eq!(
                text.matches(r"a\u{1b}[2J\nforged").count().min(3),
                3,
                "{text}"
            );
            assert!(
                !text.contains('\x1b') && !text.contains("\nforged"),
                "{text}"
            );
        }
    }

    #[test]
    fn an_unknown_age_is_not_shown_like_that_of_a_client_that_does_not_produce() {
        let rows = json!([{"producer": {"age_seconds": null}}, {"producer": null}]);

        let text = list_text(&json!({"total": 2, "rows": rows}), false);

        let unknown = text.lines().map(|line| line.contains("unknown"));
        assert_eq!(Vec::from_iter(unknown), [false, true, false]);
    }
}
