//! Parses README's fenced blocks, their commands, inline code spans and tables.

use std::fs;

/// A fenced code block: its 1-based line number, language and contents.
#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    pub line: usize,
    pub language: String,
    pub text: String,
}

/// The page whose commands need Kafka and several clusters. tests/nodes/mirror_manual.py runs them,
/// so here only their arguments are checked.
const MIRROR_PAGE: &str = "src/docs/move-from-kafka.md";

/// The pages of the manual, in reading order. A broker started on one page is still running on the
/// next.
const PAGES: [&str; 28] = [
    "README.md",
    "src/docs/install.md",
    "src/docs/testing.md",
    "src/docs/kubernetes.md",
    "src/docs/upgrading.md",
    "src/docs/compatibility.md",
    "src/docs/guarantees.md",
    "src/docs/cluster.md",
    MIRROR_PAGE,
    "src/docs/recovery.md",
    "src/docs/tiered-storage.md",
    "src/docs/security.md",
    "src/docs/operations.md",
    "src/docs/console.md",
    "src/docs/http-api.md",
    "src/docs/metrics-pipeline.md",
    "src/docs/reference.md",
    "src/docs/configuration.md",
    "src/docs/config-keys.md",
    "src/docs/metrics.md",
    "src/docs/internals.md",
    "src/docs/replication.md",
    "src/docs/contributing.md",
    "src/docs/benchmarks.md",
    "src/docs/measuring.md",
    "src/docs/low-latency.md",
    "loadgen/README.md",
    "tuning/README.md",
];

pub fn readme() -> String {
    let read = |page: &&str| {
        let path = format!("{}/{page}", env!("CARGO_MANIFEST_DIR"));
        let text = fs::read_to_string(path).expect("a page of the manual");
        match *page {
            MIRROR_PAGE => text.replace("```sh\n", "```shell\n"),
            _ => text,
        }
    };
    PAGES.iter().map(read).collect::<Vec<_>>().join("\n")
}

/// Splits Markdown into its fenced blocks and the remaining text.
pub fn split(readme: &str) -> (Vec<Block>, String) {
    let (mut blocks, mut text, mut open) = (Vec::new(), String::new(), None::<Block>);
    for (number, line) in readme.lines().enumerate() {
        let fence = line.trim_start().strip_prefix("```");
        match (open.as_mut(), fence) {
            (None, Some(language)) => {
                open = Some(Block {
                    line: number + 1,
                    language: language.trim().to_owned(),
                    text: String::new(),
                });
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(block), None) => block.text.extend([line, "\n"]),
            (None, None) => text.extend([line, "\n"]),
        }
    }
    assert_eq!(open, None, "a block that is never closed");
    (blocks, text)
}

impl Block {
    /// Returns the block's commands, with continuation lines joined and comments removed.
    pub fn commands(&self) -> Vec<String> {
        let joined = self.text.replace("\\\n", " ");
        let plain = joined.lines().map(|line| {
            let before = line.split("  #").next().unwrap_or_default();
            before.trim().to_owned()
        });
        plain.filter(|line| !line.is_empty()).collect()
    }
}

/// Returns every inline code span, joining spans that wrap across lines.
pub fn spans(text: &str) -> Vec<String> {
    let paragraphs = text.split("\n\n").flat_map(|paragraph| {
        let pieces = paragraph.split('`').skip(1).step_by(2);
        let words = pieces.map(|piece| piece.split_whitespace().collect::<Vec<_>>());
        words.map(|words| words.join(" ")).collect::<Vec<_>>()
    });
    paragraphs.collect()
}

/// Returns the cells of the first table under `heading`, without the header row.
pub fn table(readme: &str, heading: &str) -> Vec<Vec<String>> {
    let (_, rest) = readme
        .split_once(&format!("\n{heading}\n"))
        .expect("the heading");
    let rows = rest.lines().skip_while(|line| !line.starts_with('|'));
    let rows = rows.take_while(|line| line.starts_with('|')).skip(2);
    let cells = rows.map(|row| {
        let inner = row.trim_matches('|').split('|');
        inner.map(|cell| cell.trim().to_owned()).collect()
    });
    cells.collect()
}

#[test]
fn split_separates_code_blocks_from_text() {
    let readme = "a `b\nc` d\n```sh\none \\\n  two  # why\n\n```\n`e`\n```zig\nx\n```\n";

    let (blocks, text) = split(readme);

    assert_eq!(blocks[0].commands(), ["one    two"]);
    assert_eq!((blocks[0].line, blocks[0].language.as_str()), (3, "sh"));
    assert_eq!(blocks[1].language, "zig");
    assert_eq!(blocks.len(), 2);
    assert_eq!(spans(&text), ["b c", "e"]);
}
