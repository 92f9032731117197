//! Tests of the search: spellings, refusals, and a comparison with a search of parsed JSON.

use std::cmp::Ordering;

use bytes::Bytes;

use serde_json::json;

use super::super::decode::Decoder;
use super::*;
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_wire::batch::Record;

mod items;
mod typed;

const ORDER: &str = r#"{"id": 9007199254740993, "total": 80.50, "zip": "007", "paid": true,
    "at": "2026-11-22T10:00", "first name": "Zo\u00eb", "dc:title": "war and peace", "$ref": "",
    "url": "a?b=c&d=e", "tag": "<b>"}"#;

fn filter(parameter: &str, text: &str, ignores_case: bool) -> Result<Filter, String> {
    let query = [
        (parameter, text),
        ("ignore_case", &ignores_case.to_string()),
    ];
    let request = ApiRequest {
        query: query.iter().map(|it| (it.0.into(), it.1.into())).collect(),
        ..ApiRequest::default()
    };
    Criteria::parse(&request)
        .and_then(|it| it.compile())
        .map_err(|it| it.message)
}

/// Tests a record that has `bytes` as its key, its value and its header `h`.
fn selects(filter: &Filter, bytes: impl AsRef<[u8]>) -> bool {
    let bytes = Some(Bytes::copy_from_slice(bytes.as_ref()));
    let record = Record {
        offset: 0,
        timestamp: 0,
        key: bytes.clone(),
        value: bytes.clone(),
        headers: vec![("h".into(), bytes)],
    };
    filter.select(&Decoder::new("t").decode(&record)).is_some()
}

fn matches(pattern: &str, value: &[u8]) -> Result<bool, String> {
    Ok(selects(&filter("regex", pattern, false)?, value))
}

#[test]
fn a_regular_expression_matches_text_and_binary_values() {
    for (pattern, value, expected) in [
        (r"\b\w+@\w+\.com\b", &b"to: ann@example.com."[..], true),
        (r"^\d{3}$", b"1234", false),
        ("(?i)m\u{fc}ller", "M\u{dc}LLER".as_bytes(), true),
        (r"\xff.\x00", b"a\xff\x80\x00", true),
        ("error.{0,20}timeout", b"an error, then a timeout", true),
        ("(a*)*b", &[b'a'; 10_000], false),
    ] {
        assert_eq!(matches(pattern, value), Ok(expected), "{pattern}");
    }
}

#[test]
fn an_invalid_or_explosive_regular_expression_is_refused() {
    for (pattern, expected) in [
        ("(", "unclosed group"),
        ("\\b\u{fc}", "(?-u:"),
        ("((a{1000}){1000}){1000}", "too complex"),
        ("a[ab]{40}c", "too complex"),
    ] {
        let message = matches(pattern, b"").unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn an_integer_key_is_found_even_if_its_bytes_are_text() {
    let filter = filter("key", &i32::from_be_bytes(*b"kABC").to_string(), false).unwrap();

    assert!(selects(&filter, "kABC"));
    assert!(!selects(&filter, "kABD"));
}

#[test]
fn a_field_is_compared_by_its_type() {
    for (text, expected) in [
        ("id=9007199254740992", false),
        ("id>9007199254740992", true),
        ("\u{feff}\"total\": 80.5,\r\n", true),
        ("total=\"80.50\"", false),
        ("total>\"9\"", true),
        ("zip=007", true),
        ("zip=7", false),
        ("zip<10", true),
        ("paid == True", true),
        ("at >= 2026-11-22", true),
        ("at < 2026-11-22 11:00", true),
        ("at > 2026-11-22 11:00", false),
        ("at > \"2026\"", true),
        ("first name=Zo\u{eb}", true),
        ("dc:title=war and peace", true),
        ("$ref=", true),
        ("url=a?b=c&d=e", true),
        ("tag=<b>", true),
        ("absent!=1", false),
    ] {
        let filter = filter("field", text, false).unwrap();
        assert_eq!(selects(&filter, ORDER), expected, "{text}");
    }
}

#[test]
fn an_expression_that_would_be_misread_is_refused_with_the_reason() {
    for (texts, expected) in [
        (
            &["a=1 OR b=2", "a>1||a<3", "a='x' or b='y'", "a>1 or 2"][..],
            "join conditions with and",
        ),
        (
            &["a=>1", "a =< 1", "a =~ x", "a~=x", "a ! = 1"],
            "operators",
        ),
        (&["a>1,000", "a>2026-02-30", "a>", "1<a<3"], "take a number"),
        (&["a[b]", "a[-1]", "a[0"], "brackets"),
        (&["a.*.b"], "wildcard"),
        (
            &["a=1&b=2", "a=1 b=2", "a=1,b=2"],
            "join conditions with and",
        ),
        (&["=1", " ", "$..a"], "name is missing"),
        (&[&("a=1 and ".repeat(8) + "b")], "at most 8"),
        (&[&("a=1".to_owned() + &" or 2".repeat(16))], "at most 16"),
        (
            &[
                "a = v and w and x and y and z",
                "a != v and w",
                "a != v w > 1",
            ],
            "put it in quotes",
        ),
        (&["a=\"x"], "closing quote"),
    ] {
        for text in texts {
            let message = filter("field", text, false).err().expect(text);
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}

#[test]
fn a_search_says_how_it_was_read_and_whether_a_record_had_the_path() {
    let report = |text| {
        let filter = filter("field", text, false).unwrap();
        assert!(!selects(&filter, ORDER));
        let condition = &filter.conditions()[0];
        json!([condition["meaning"], condition["sample"]])
    };

    assert_eq!(
        report("zip = x and paid"),
        json!(["is the text \"x\"", "\"007\""])
    );
    assert_eq!(report("totl>8"), json!(["is greater than 8", null]));
    assert_eq!(report("total=9*"), json!(["is text like \"9*\"", "80.50"]));
}

#[test]
fn damaged_expressions_and_records_cause_no_panic() {
    let mut random = Random::for_fuzz("damaged searches");
    for _ in 0..fuzz_runs(5_000) {
        let text = pick(
            &mut random,
            &[
                "$['first name'] \u{2265} \u{201c}\\u00eb\u{201d}",
                "total>1e9",
                "at >= 2026-11-22T12:00+01:00 and zip = '0' or 0* && total[*] < P1DT2s and $",
            ],
        );
        let [mut text, mut value] = [text, ORDER].map(Vec::from);
        random.corrupt(&mut text);
        random.corrupt(&mut value);
        for parameter in ["field", "header", "key", "contains"] {
            if let Ok(filter) = filter(parameter, &String::from_utf8_lossy(&text), true) {
                selects(&filter, &value);
            }
        }
    }
}

const KEYS: &[&str] = &["a", "b.c", "gr\u{fc}n"];
const WORDS: &[&str] = &[
    "Zo\u{eb}",
    "ZO\u{cb}",
    "zo",
    "x y",
    "x\"y",
    "x'/y",
    "\u{1f600}",
];
/// The spellings of each operator, and the orders that it accepts.
const SIGNS: &[(&[&str], &[i8])] = &[
    (&["=", "==", "===", ": "], &[0]),
    (&["!=", "!==", "<>", "\u{2260}"], &[-1, 1, UNORDERED]),
    (&[">"], &[1]),
    (&["<"], &[-1]),
    (&[">=", "\u{2265}"], &[0, 1]),
    (&["<=", "\u{2264}"], &[-1, 0]),
];
const UNORDERED: i8 = 2;

fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize].clone()
}

/// Returns a number or a word as JSON, in one of its spellings.
fn scalar(random: &mut Random) -> String {
    let number = (random.below(9) as f64 - 4.0) * pick(random, &[0.0625, 5.0]);
    match random.below(6) {
        0 => format!("{number}"),
        1 => format!("{number:.5}"),
        2 => format!("{number:e}"),
        _ => string(pick(random, WORDS), random),
    }
}

fn string(text: &str, random: &mut Random) -> String {
    let escapes = Vec::from_iter(text.encode_utf16().map(|it| format!("\\u{it:04x}")));
    pick(
        random,
        &[json!(text).to_string(), format!("\"{}\"", escapes.concat())],
    )
}

fn document(random: &mut Random) -> String {
    let members = KEYS.iter().map(|key| {
        let elements = Vec::from_iter((0..random.below(4)).map(|_| scalar(random)));
        format!("{}: [{}]", string(key, random), elements.join(", "))
    });
    format!("{{{}}}", Vec::from_iter(members).join(",\n"))
}

fn spell_path(key: &str, index: usize, random: &mut Random) -> String {
    let keys = [
        key.replace('.', "\\."),
        format!("['{key}']"),
        string(key, random),
    ];
    let indexes = [format!(".{index}"), format!("[{index}]")];
    pick(random, &["", ".", "$."]).to_owned() + &pick(random, &keys) + &pick(random, &indexes)
}

fn spell_word(word: &str, needs_quotes: bool, random: &mut Random) -> String {
    let spellings = [
        word.to_owned(),
        string(word, random),
        format!("'{}'", word.replace('\'', "\\'")),
        format!("\u{201c}{word}\u{201d}"),
    ];
    pick(random, &spellings[usize::from(needs_quotes)..])
}

fn spaced(parts: &[&str], random: &mut Random) -> String {
    let spaces = ["", "", " ", "\t", "\u{a0}"];
    parts
        .iter()
        .chain(&[""])
        .flat_map(|it| [pick(random, &spaces), *it])
        .collect()
}

fn lowered(text: &str, ignores_case: bool) -> String {
    if ignores_case {
        text.to_lowercase()
    } else {
        text.to_owned()
    }
}

fn order(found: &Value, wanted: &Value, ignores_case: bool) -> Option<Ordering> {
    match [found, wanted].map(|it| it.as_str().map(|it| lowered(it, ignores_case))) {
        [Some(found), Some(wanted)] => Some(found.cmp(&wanted)),
        _ => found.as_f64()?.partial_cmp(&wanted.as_f64()?),
    }
}

#[test]
fn every_spelling_of_a_field_search_agrees_with_a_search_of_parsed_json() {
    let random = &mut Random::for_fuzz("field searches");
    for _ in 0..fuzz_runs(10_000) {
        let (json, operand, ignores_case) = (document(random), scalar(random), random.one_in(2));
        let [parsed, wanted] = [&json, &operand].map(|it| it.parse::<Value>().unwrap());
        let (key, index) = (pick(random, KEYS), pick(random, &[0, 1]));
        let (signs, accepted) = pick(random, SIGNS);
        let word = wanted
            .as_str()
            .map(|it| spell_word(it, signs[0].contains(['<', '>']), random));
        let (path, sign) = (spell_path(key, index, random), pick(random, signs));
        let text = spaced(&[&path, sign, &word.unwrap_or(operand)], random);

        let filter = filter("field", &text, ignores_case).expect(&text);

        let found = parsed[key]
            .get(index)
            .map(|it| order(it, &wanted, ignores_case));
        let expected =
            found.is_some_and(|it| accepted.contains(&it.map_or(UNORDERED, |it| it as i8)));
        assert_eq!(selects(&filter, &json), expected, "{text} in {json}");
        assert_eq!(filter.conditions()[0]["sample"].is_null(), found.is_none());
    }
}

#[test]
fn searches_for_text_keys_and_headers_agree_with_plain_comparisons() {
    let random = &mut Random::for_fuzz("text searches");
    for _ in 0..fuzz_runs(500) {
        let (stored, word, ignores_case) =
            (pick(random, WORDS), pick(random, WORDS), random.one_in(2));
        let [whole, part] = [stored, word].map(|it| lowered(it, ignores_case));
        let (json, spelled) = (string(stored, random), spell_word(word, false, random));
        let header = spaced(&["h", pick(random, SIGNS[0].0), &spelled], random);

        for (parameter, text, bytes, expected) in [
            ("contains", word, &*json, whole.contains(&part)),
            ("regex", word, &json, whole.contains(&part)),
            ("key", &spaced(&[&spelled], random), stored, whole == part),
            ("header", &header, stored, whole == part),
        ] {
            let filter = filter(parameter, text, ignores_case).expect(text);
            assert_eq!(
                selects(&filter, bytes),
                expected,
                "{parameter} {text} in {bytes}"
            );
        }
    }
}
