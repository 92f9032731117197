//! Checks that the figures that README quotes from its benchmark table are still in that table.
//!
//! loadgen generates the table, and its own tests compare it with the stored runs. A paragraph or
//! list item counts as a quotation if it has a figure in bold.

use super::blocks::split;

/// The start of the generated table.
const HEAD: &str = "| | Thalweg |";
const UNITS: [&str; 3] = ["M", "k", "ms"];

/// Returns each number that is followed by one of `UNITS`, together with that unit.
fn figures(text: &str) -> Vec<String> {
    let words = text.split_whitespace();
    let words = Vec::from_iter(words.map(|it| it.trim_matches(|c: char| !c.is_alphanumeric())));
    let is_figure = |pair: &&[&str]| {
        pair[0].starts_with(|c: char| c.is_ascii_digit()) && UNITS.contains(&pair[1])
    };
    let pairs = words.windows(2).filter(is_figure);
    pairs.map(|it| it.join(" ")).collect()
}

/// Returns the quoted figures that are no cell of the table.
fn stale_figures(page: &str) -> Vec<String> {
    let (_, text) = split(page);
    let (_, rest) = text.split_once(HEAD).expect("the generated table");
    let table = rest.split("\n\n").next().unwrap_or_default();
    let has_bold_figure = |passage: &&str| {
        let mut bold = passage.split("**").skip(1).step_by(2);
        bold.any(|it| !figures(it).is_empty())
    };
    let passages = text.split("\n\n").flat_map(|it| it.split("\n- "));
    let quoted = passages.filter(has_bold_figure).flat_map(figures);
    quoted
        .filter(|it| !table.contains(&format!("| {it} |")))
        .collect()
}

#[test]
fn the_headline_figures_are_in_the_generated_table() {
    let stale = stale_figures(include_str!("../../README.md"));

    assert!(stale.is_empty(), "not in the table: {stale:?}");
}

#[test]
fn a_stale_figure_is_found_only_beside_a_bold_one() {
    let page = "- **7.13 ms** at p99; Kafka takes 2.0 ms.\n- **8.70 M records/s**\n\
                - **A failover** takes 30 ms.\n\n\
                | | Thalweg | Kafka |\n|---|---|---|\n| p99 | 7.13 ms | 22.0 ms |\n";

    assert_eq!(stale_figures(page), ["2.0 ms", "8.70 M"]);
}
