//! Rejects the private synonyms that this code once had for the terms of Kafka, Raft and Linux.

use super::check;
use super::source::all_rust_files;

/// Words that no name, comment or message may contain, and what to write instead.
const RETIRED: &[(&str, &str)] = &[
    ("seat seats", "replica, shard storage"),
    ("wish wishes wished", "ISR change, request"),
    ("tidings comings fate fates", "membership event, outcome"),
    ("burial burials bury buried dying", "archive, dead letter"),
    ("heir heirs", "new leader"),
    ("parting farewell farewells", "connection drain"),
    ("comeback comebacks", "reconnect"),
    ("rouse rouses roused rousing", "force a metadata refresh"),
    ("inquiry inquiries", "query, delayed request"),
    ("story stories", "rebalance reason, scenario"),
    ("seldom", "log throttle, rarely"),
    ("patience", "retry policy, timeout"),
    ("conductor", "driver"),
    ("knock knocks knocked knocking", "probe"),
    ("lend lends lending lent", "acquire"),
    ("desk desks", "share partition state"),
    ("troubled resting", "offline storage"),
    ("mend mends mended mending", "repair"),
    ("owe owes owed", "unacknowledged, pending"),
    ("anew", "again"),
    ("lest", "so that not"),
    ("room rooms", "free space, capacity, module"),
    ("door doors", "module documentation"),
    ("habit habits", "flag compatibility"),
    ("stranger strangers", "unknown node, foreign file"),
    ("newcomer newcomers", "new node, new member"),
    ("hear hears heard hearing", "receive, on_MESSAGE"),
    ("beat beats", "heartbeat"),
];

/// Words that are good English but bad names.
const RETIRED_IN_NAMES: &[(&str, &str)] = &[
    ("ask asks asked", "request"),
    ("tell tells told said", "send, notify, log"),
    ("harm", "damage, data loss"),
];

const RETIRED_PHRASES: &[(&str, &str)] = &[
    ("can not ", "cannot"),
    ("under way", "in flight"),
    ("time-out", "timeout"),
    ("sign of life", "heartbeat"),
];

/// Released fields, variants, metrics and loggers. Rust has no aliases for the first two. Code may
/// use and quote these names, but may not give them to anything new.
const RELEASED: &str = "Ask Asked Beat Room StreamsBeat Troubled ask ask_clock heard owes \
    own patience room story troubled comings tidings thalweg_follower_owed_bytes \
    thalweg_follower_owed_seconds";

/// Splits an identifier into lower-case words.
fn words(name: &str) -> Vec<String> {
    let mut snake_case = String::new();
    for (previous, current) in " ".chars().chain(name.chars()).zip(name.chars()) {
        if previous.is_lowercase() && current.is_uppercase() {
            snake_case.push('_');
        }
        snake_case.push(current.to_ascii_lowercase());
    }
    snake_case.split('_').map(str::to_owned).collect()
}

fn replacement(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    let words = words(name);
    let is_listed = |list: &str| {
        let mut candidates = words.iter().filter(|word| list.contains(word.as_str()));
        candidates.any(|word| list.split(' ').any(|retired| retired == word))
    };
    let row = table.iter().find(|(list, _)| is_listed(list));
    row.map(|(_, instead)| *instead)
}

/// Returns the identifiers of a line, each with the text before it.
fn identifiers(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let names = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    let names = names.filter(|name| name.len() > 2);
    names.map(move |name| (&line[..name.as_ptr().addr() - line.as_ptr().addr()], name))
}

/// Returns the retired words of a line. `code` is the line without comments and literals.
pub fn violations(text: &str, code: &str) -> Vec<String> {
    let is_released = |name| RELEASED.split_whitespace().any(|it| it == name);
    let mut found = Vec::new();
    for (before, name) in identifiers(text) {
        let is_code = identifiers(code).any(|(_, other)| other == name);
        let mut instead = replacement(RETIRED, name);
        if is_code {
            let vague = (name == "own").then_some("the name of its type");
            instead = instead.or(replacement(RETIRED_IN_NAMES, name)).or(vague);
        }
        let Some(instead) = instead else { continue };
        let keywords = ["let ", "let mut ", "fn ", "struct ", "enum ", "mod ", "|"];
        let is_reference = if is_code {
            !keywords.iter().any(|keyword| before.ends_with(keyword))
        } else {
            name.contains('_') || before.ends_with(['`', ':', '.', '"', '{'])
        };
        if !(is_reference && is_released(name)) {
            found.push(format!("{name} (write: {instead})"));
        }
    }
    let phrases = RETIRED_PHRASES.iter().filter(|it| text.contains(it.0));
    found.extend(phrases.map(|(phrase, instead)| format!("{phrase} (write: {instead})")));
    found
}

#[test]
fn no_name_comment_or_message_has_a_retired_word() {
    let mut found = Vec::new();
    for source in all_rust_files() {
        let path = &source.path;
        if path.ends_with("/compat.rs") || path == "tests/tidy/vocabulary.rs" {
            continue;
        }
        let lines = source.text.lines().zip(source.code.lines());
        for (index, (text, code)) in lines.enumerate() {
            let of_line = violations(text, code).into_iter();
            found.extend(of_line.map(|what| format!("{path}:{}: {what}", index + 1)));
        }
    }
    check("a retired word", found);
}

#[test]
fn retired_words_are_found_in_names_and_prose_but_not_within_other_words() {
    let in_code = |line| violations(line, line).len();
    let in_prose = |line| violations(line, "").len();

    assert_eq!(in_code("fn hear_frame(seat: JoinAsk)"), 3);
    assert_eq!(in_code("let heartbeat = task.room;"), 0);
    assert_eq!(in_code("let room = 1;"), 1);
    assert_eq!(in_prose("// There is no room, so it can not go on."), 2);
    assert_eq!(in_prose("// The client asks for its own `room`."), 0);
}
