//! `thalweg topic traffic`: a topic's delays and its rates by partition, from the console.

use serde_json::Value;

use crate::arguments::Output;
use crate::client::{Source, figure, finding_line, items};
use crate::table::Table;
use crate::top::columns::Kind;
use crate::{Failure, print_line};
use thalweg_client::Connector;

pub fn run(name: &str, source: &Source, connector: &Connector) -> Result<(), Failure> {
    let segment: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
    let mut api = source.console.connect(connector)?;
    let traffic = api.require(&format!("topics/{segment}/traffic"), &[])?;
    match source.output {
        Output::Json => print_line(traffic),
        Output::Text => print_line(text(&traffic)),
    }
}

fn text(traffic: &Value) -> String {
    let mut delays = Table::new(&["time", "mean", "p99"]);
    for (name, field) in [
        ("before the broker", "before_broker"),
        ("until the commit", "until_commit"),
        ("until the fetch", "until_fetch"),
    ] {
        let cell = |statistic| figure(Kind::Seconds, &traffic["delays"][field][statistic]);
        delays.row(vec![
            name.to_owned(),
            cell("mean_seconds"),
            cell("p99_seconds"),
        ]);
    }
    let mut partitions = Table::new(&["partition", "records in/s", "in/s", "share"]);
    for row in items(&traffic["partitions"]) {
        let cells = [
            ("partition", Kind::Exact),
            ("in_records_per_second", Kind::Rate),
            ("in_bytes_per_second", Kind::Bytes),
            ("share", Kind::Share),
        ];
        partitions.row(cells.map(|(field, kind)| figure(kind, &row[field])).into());
    }
    let mut parts = vec![delays.to_string(), partitions.to_string()];
    let findings = items(&traffic["findings"]);
    parts.extend(findings.map(|finding| format!("Finding:\n{}", finding_line(finding))));
    if traffic["is_partial"] == true {
        parts.push("The figures of a node are missing.".to_owned());
    }
    parts.join("\n\n")
}
