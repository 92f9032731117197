//! The lists of `top`, their columns, and the text of a cell.

use clap::ValueEnum;
use serde_json::Value;

use super::render::escape;
use thalweg_base::ByteCount;

/// Longer names are cut, so that one of them cannot push the figures off the screen.
const NAME_CHARS_MAX: usize = 40;
const UNKNOWN: &str = "-";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Section {
    Nodes,
    Topics,
    Groups,
    Clients,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Name,
    /// An integer that is shown with all its digits.
    Exact,
    Rate,
    Bytes,
    Seconds,
    Share,
    /// Whether a node is up. It is derived from several fields, as are the next two.
    State,
    /// The load of a node's busiest shard.
    Load,
    /// The free space of a node's fullest disk.
    FreeBytes,
}

#[derive(Debug)]
pub struct Column {
    pub heading: &'static str,
    /// The field of a row in the API.
    pub field: &'static str,
    pub kind: Kind,
    /// Whether a narrow screen drops this column before the others.
    pub is_minor: bool,
}

const fn column(heading: &'static str, field: &'static str, kind: Kind) -> Column {
    Column {
        heading,
        field,
        kind,
        is_minor: false,
    }
}

const fn minor(column: Column) -> Column {
    Column {
        is_minor: true,
        ..column
    }
}

const IN_RECORDS: Column = column("records in/s", "in_records_per_second", Kind::Rate);
const OUT_RECORDS: Column = column("records out/s", "out_records_per_second", Kind::Rate);
const IN_BYTES: Column = column("in/s", "in_bytes_per_second", Kind::Bytes);
const OUT_BYTES: Column = column("out/s", "out_bytes_per_second", Kind::Bytes);
const CONNECTIONS: Column = column("connections", "connections", Kind::Exact);

const NODES: &[Column] = &[
    column("node", "node", Kind::Exact),
    column("state", "age_seconds", Kind::State),
    column("load", "shards", Kind::Load),
    IN_BYTES,
    minor(OUT_BYTES),
    minor(column("leaders", "leader_partitions", Kind::Exact)),
    column(
        "under-replicated",
        "under_replicated_partitions",
        Kind::Exact,
    ),
    column("flush", "flush_mean_seconds", Kind::Seconds),
    column("disk free", "disks", Kind::FreeBytes),
    minor(CONNECTIONS),
];
const TOPICS: &[Column] = &[
    column("topic", "name", Kind::Name),
    IN_RECORDS,
    IN_BYTES,
    minor(OUT_RECORDS),
    OUT_BYTES,
    column("errors/s", "errors_per_second", Kind::Rate),
    column("stored", "stored_bytes", Kind::Bytes),
    column("partitions", "partitions", Kind::Exact),
];
const GROUPS: &[Column] = &[
    column("group", "name", Kind::Name),
    column("lag", "lag_records", Kind::Exact),
    column("behind", "lag_seconds", Kind::Seconds),
    column("status", "status", Kind::Name),
    column("members", "members", Kind::Exact),
    column("rebalances", "rebalances", Kind::Exact),
    column("kind", "kind", Kind::Name),
];
const CLIENTS: &[Column] = &[
    column("client", "client_id", Kind::Name),
    column("requests/s", "requests_per_second", Kind::Rate),
    IN_BYTES,
    OUT_BYTES,
    column("throttled", "throttled_share", Kind::Share),
    CONNECTIONS,
    column("user", "user", Kind::Name),
    column("host", "host", Kind::Name),
    column("software", "software", Kind::Name),
];

impl Section {
    pub const ALL: [Self; 4] = [Self::Nodes, Self::Topics, Self::Groups, Self::Clients];

    pub fn route(self) -> &'static str {
        ["nodes", "topics", "groups", "clients"][self as usize]
    }

    pub fn title(self) -> &'static str {
        ["Nodes", "Topics", "Groups", "Clients"][self as usize]
    }

    pub fn columns(self) -> &'static [Column] {
        [NODES, TOPICS, GROUPS, CLIENTS][self as usize]
    }
}

impl Column {
    /// Returns the row's number in this column, or NaN if it is unknown.
    pub fn number(&self, row: &Value) -> f64 {
        let value = &row[self.field];
        let parts = value.as_array().into_iter().flatten();
        let of_parts = |field| parts.filter_map(move |part: &Value| part[field].as_f64());
        let number = match self.kind {
            Kind::Load => of_parts("load").reduce(f64::max),
            Kind::FreeBytes => of_parts("free_bytes").reduce(f64::min),
            _ => value.as_f64(),
        };
        number.unwrap_or(f64::NAN)
    }

    pub fn text(&self, row: &Value) -> String {
        match self.kind {
            Kind::State => state(row),
            Kind::Seconds if row["is_partial"] == true && row[self.field].is_number() => {
                format!(">= {}", text(self.kind, &row[self.field]))
            }
            Kind::Load => text(Kind::Share, &self.number(row).into()),
            Kind::FreeBytes => text(Kind::Bytes, &self.number(row).into()),
            kind => text(kind, &row[self.field]),
        }
    }
}

/// Formats a value of the API.
pub fn text(kind: Kind, value: &Value) -> String {
    let Some(number) = value.as_f64() else {
        return value.as_str().map_or_else(|| UNKNOWN.to_owned(), name);
    };
    match kind {
        Kind::Rate => match number {
            0.05..9.95 => format!("{number:.1}"),
            ..1e4 => format!("{number:.0}"),
            ..1e6 => format!("{:.1} k", number / 1e3),
            _ => format!("{:.2} M", number / 1e6),
        },
        Kind::Bytes => ByteCount(number as u64).to_string(),
        Kind::Seconds => match number {
            0.0 => "0 s".to_owned(),
            ..0.01 => format!("{:.2} ms", number * 1e3),
            ..1.0 => format!("{:.0} ms", number * 1e3),
            ..120.0 => format!("{number:.1} s"),
            ..7_200.0 => format!("{:.0} min", number / 60.0),
            _ => format!("{:.1} h", number / 3_600.0),
        },
        Kind::Share => format!("{:.0} %", number * 100.0),
        _ => value.to_string(),
    }
}

fn name(text: &str) -> String {
    let escaped = escape(text);
    match escaped.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &escaped[..end]),
        None if escaped.is_empty() => UNKNOWN.to_owned(),
        None => escaped,
    }
}

fn state(node: &Value) -> String {
    if node["is_silent"] == true {
        return format!("silent for {}", text(Kind::Seconds, &node["age_seconds"]));
    }
    let state = match (node["is_ready"] == true, node["is_controller"] == true) {
        (false, _) => "not ready",
        _ if node["is_disk_full"] == true => "disk full",
        (true, true) => "up, controller",
        (true, false) => "up",
    };
    state.to_owned()
}
