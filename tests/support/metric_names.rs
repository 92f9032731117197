//! Compares the metrics that a broker serves with the tables in the reference.

use std::collections::{BTreeMap, BTreeSet};

/// Asserts that `page` has exactly the metrics of these sections, each with its documented labels.
pub fn assert_documented(page: &str, headings: &[&str]) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/docs/reference.md");
    let reference = std::fs::read_to_string(path).expect("a page");
    let documented = headings.iter().flat_map(|it| documented(&reference, it));
    let documented: BTreeMap<&str, &str> = documented.collect();
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let served: BTreeSet<&str> = types.filter_map(|line| line.split(' ').next()).collect();

    assert_eq!(documented.keys().copied().collect::<BTreeSet<_>>(), served);
    for (name, labels) in documented {
        // A broker without topics or groups has no samples for them.
        if let Some(served) = labels_of(page, name) {
            assert_eq!(served, labels, "{name}");
        }
    }
}

/// Returns the names and labels of the metrics in one section.
fn documented<'a>(reference: &'a str, heading: &str) -> Vec<(&'a str, &'a str)> {
    let (_, section) = reference
        .split_once(&format!("\n## {heading}\n"))
        .expect("a section");
    let (section, _) = section.split_once("\n## ").expect("its end");
    let code = section.split('`').skip(1).step_by(2);
    let names = code.filter(|word| word.starts_with("thalweg_"));
    let split = |word: &'a str| {
        word.trim_end_matches('}')
            .split_once('{')
            .unwrap_or((word, ""))
    };
    names.map(split).collect()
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
    Some(labels.join(","))
}
