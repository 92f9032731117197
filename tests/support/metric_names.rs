//! Compares the metrics that a broker serves with the tables of the generated reference.

use std::collections::BTreeSet;

/// The sections of the metrics that every broker serves.
pub const OF_EVERY_NODE: [&str; 3] = ["Shard metrics", "Topics and groups", "Request stages"];
/// The metric that a broker serves only with `log.retention.disk.percent`.
const DISK_AGE: &str = "thalweg_retention_disk_age_seconds";

/// Asserts that `page` has exactly the metrics of these sections, each with its documented type,
/// labels and description.
pub fn assert_documented(page: &str, headings: &[&str]) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/docs/metrics.md");
    let reference = std::fs::read_to_string(path).expect("a page");
    let mut rows = Vec::from_iter(headings.iter().flat_map(|it| rows(&reference, it)));
    rows.retain(|[name, ..]| name != DISK_AGE || page.contains(DISK_AGE));
    let documented: BTreeSet<&str> = rows.iter().map(|[name, ..]| name.as_str()).collect();
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let served: BTreeSet<&str> = types.filter_map(|line| line.split(' ').next()).collect();

    assert_eq!(documented, served);
    for [name, kind, labels, help] in &rows {
        let header = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        assert!(page.contains(&header), "{header}");
        // A broker without topics or groups has no samples for them.
        if let Some(served) = labels_of(page, name) {
            assert_eq!(&served, labels, "{name}");
        }
    }
}

/// Returns the name, type, labels and description of the metrics in one section, as plain text.
fn rows(reference: &str, heading: &str) -> Vec<[String; 4]> {
    let (_, rest) = reference
        .split_once(&format!("\n## {heading}\n"))
        .expect("a section");
    let section = rest.lines().take_while(|line| !line.starts_with("## "));
    let rows = section.filter_map(|line| line.strip_prefix("| `")?.strip_suffix(" |"));
    let cells = |row: &str| {
        let cells = Vec::from_iter(row.split(" | ").map(|it| it.replace(['`', '\\'], "")));
        cells.try_into().expect("four columns")
    };
    rows.map(cells).collect()
}

/// Returns the labels other than the shard of a metric's first sample, separated by commas.
fn labels_of(page: &str, name: &str) -> Option<String> {
    let sample = page.lines().find_map(|line| {
        let rest = line.strip_prefix(name)?;
        rest.strip_prefix("_count")
            .unwrap_or(rest)
            .strip_prefix('{')
    })?;
    let labels = sample.split(',').filter_map(|it| it.split_once("=\""));
    let labels: Vec<&str> = labels.map(|it| it.0).filter(|it| *it != "shard").collect();
    Some(labels.join(", "))
}
