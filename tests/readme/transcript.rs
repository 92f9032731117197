//! Checks that the transcript in `demo.txt` matches the demo's actual output.
//!
//! Figures, times, addresses, paths and sizes vary between runs and are ignored. All other words
//! and the line order must match. To regenerate the transcript, save the output of `thalweg demo`
//! and shorten the path of its directory to `~/thalweg/NAME`. Then copy its end to README.

use std::path::Path;

/// Prefixes of lines that only some machines print: device notes and the flush rate.
const OPTIONAL_LINES: [&str; 2] = ["  note", "  flushes/s of the disk"];
/// Prefixes of lines with machine-specific text. The last applies only without direct I/O.
const MACHINE_SPECIFIC: [&str; 4] = ["  console", "  device", "  driver", "  durability"];

/// Describes the first line that differs after normalization, or returns `None` if all match.
pub fn difference(transcript: &str, output: &str) -> Option<String> {
    let by_machine = if output.contains("page cache and fdatasync") {
        &MACHINE_SPECIFIC[..]
    } else {
        &MACHINE_SPECIFIC[..3]
    };
    let shape = |text: &str| -> Vec<String> {
        let lines = text.trim_end().lines();
        lines.map(|line| shape_of(line, by_machine)).collect()
    };
    let (expected, real) = (shape(transcript), shape(output));
    let (expected, real) = (without(&expected, &real), without(&real, &expected));
    let longer = expected.len().max(real.len());
    let unlike = (0..longer).find(|number| expected.get(*number) != real.get(*number))?;
    let [expected, real] =
        [expected, real].map(|lines| lines.get(unlike).cloned().unwrap_or_default());
    Some(format!(
        "demo.txt has {expected:?} where the demo says {real:?}"
    ))
}

/// Returns the normalized lines of `text` in sorted order, for output whose rows vary in order.
pub fn sorted_shapes(text: &str) -> Vec<String> {
    let mut shapes = Vec::from_iter(text.trim_end().lines().map(|line| shape_of(line, &[])));
    shapes.sort();
    shapes
}

/// Returns `lines` without the optional lines that `other` lacks.
fn without(lines: &[String], other: &[String]) -> Vec<String> {
    let begins = |line: &String, label: &str| line.starts_with(label);
    let is_of_machine = |line: &&String| {
        let mut labels = OPTIONAL_LINES.iter();
        labels.any(|label| begins(line, label) && !other.iter().any(|it| begins(it, label)))
    };
    let kept = lines.iter().filter(|line| !is_of_machine(line));
    kept.cloned().collect()
}

/// Normalizes a line by masking everything that varies between runs.
fn shape_of(line: &str, by_machine: &[&str]) -> String {
    let words = line.split_whitespace().map(shape_of_word);
    let line = format!("{}{}", indent_of(line), words.collect::<Vec<_>>().join(" "));
    let label = by_machine.iter().find(|label| line.starts_with(**label));
    label.map_or(line, |label| format!("{label}: the machine's own words"))
}

fn indent_of(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

fn shape_of_word(word: &str) -> String {
    if word.starts_with('/') || word.starts_with("~/") {
        let name = Path::new(word).file_name().unwrap_or_default();
        return format!("PATH/{}", mask_numbers(&name.to_string_lossy()));
    }
    let is_id = word.len() == 36 && word.matches('-').count() == 4;
    if is_id {
        return "ID".to_owned();
    }
    match word {
        "KiB" | "MiB" | "GiB" | "TiB" => "BYTES".to_owned(),
        _ => mask_numbers(word),
    }
}

/// Replaces each number with `N`, including dotted versions and IPv4 addresses.
fn mask_numbers(word: &str) -> String {
    let mut out = String::new();
    let mut rest = word.chars().peekable();
    while let Some(char) = rest.next() {
        let goes_on =
            char == '.' && out.ends_with('N') && rest.peek().is_some_and(char::is_ascii_digit);
        match char.is_ascii_digit() || goes_on {
            true if out.ends_with('N') => {}
            true => out.push('N'),
            false => out.push(char),
        }
    }
    out
}

#[test]
fn a_transcript_of_another_run_passes_and_one_that_went_stale_does_not() {
    let ours = "$ thalweg serve --data-dir thalweg-demo-1\nthalweg 0.1.0\n  \
                listens on   127.0.0.1:4\n  directory    ~/thalweg/thalweg-demo-1 (new)\n  \
                device       vda, ext4\n  cache        9.4 GiB\n\nMB/s           860.0\n  \
                flushes/s of the disk   938\n";
    let other = "$ thalweg serve --data-dir thalweg-demo-77\nthalweg 0.2.11\n  \
                 listens on   127.0.0.1:47\n  directory    /tmp/x/thalweg-demo-77 (new)\n  \
                 device       nvme0n1, xfs\n  cache        512 MiB\n\nMB/s       1860.5\n";

    assert_eq!(difference(ours, other), None);

    for stale in [
        ours.replace("listens on", "listens at"),
        ours.replace("  cache        9.4 GiB\n", ""),
        format!("{ours}one line more\n"),
        ours.replace("  device       vda, ext4\n", ""),
        ours.replace("(new)", ""),
    ] {
        assert!(difference(&stale, other).is_some(), "{stale}");
    }
}
