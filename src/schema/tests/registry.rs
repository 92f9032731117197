//! Framing and lookups, against a registry in memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use crate::{DecodeError, Decoder, Frame, Part, Registry, Response, SchemaId, Transport};

struct Answers<F>(F);

impl<F: Fn(&str) -> (u16, Value) + Send + Sync> Transport for Answers<F> {
    fn get(&self, path: &str, _: Duration) -> Result<Response, String> {
        let (status, body) = self.0(path);
        let body = body.to_string().into_bytes();
        Ok(Response { status, body })
    }
}

fn registry(answer: impl Fn(&str) -> (u16, Value) + Send + Sync + 'static) -> Arc<Registry> {
    Registry::new(Box::new(Answers(answer)))
}

fn schema(text: &str, subjects: &[&str]) -> (u16, Value) {
    let reference = |it| json!({ "name": "file:///a", "subject": it, "version": 1 });
    let references: Vec<_> = subjects.iter().map(reference).collect();
    (200, json!({ "schema": text, "references": references }))
}

fn decode(decoder: &mut Decoder, id: u8) -> Result<String, DecodeError> {
    let data = [0, 0, 0, 0, id, 2];
    let frame = Frame::find::<&[u8]>(Part::Value, &data, &[]).expect("it has an id");
    decoder.decode(frame).map(|it| it.text)
}

#[track_caller]
fn check(end: &str, answer: impl Fn(&str) -> (u16, Value) + Send + Sync + 'static) {
    let shown = decode(&mut Decoder::unlimited(registry(answer), "t"), 1);
    let shown = shown.unwrap_or_else(|error| error.to_string());
    assert!(shown.ends_with(end), "{shown}");
}

/// Returns the subject of a path, followed by `suffix`.
fn child(path: &str, suffix: &str) -> String {
    path.split(['/', '?']).nth(2).expect("a subject").to_owned() + suffix
}

#[test]
fn a_header_names_the_schema_of_its_own_part_only() {
    let headers = [(&b"__key_schema_id"[..], Some(&[1; 17][..]))];
    let id = |part, data: &[u8]| Frame::find(part, data, &headers).map(|it| it.id);

    assert!(matches!(
        id(Part::Key, b"\0\0\0\0\x07"),
        Some(SchemaId::Guid(_))
    ));
    assert_eq!(id(Part::Value, b"\0\0\0\0\x07"), Some(SchemaId::Id(7)));
    assert_eq!(id(Part::Value, &7_i64.to_be_bytes()), None);
    assert_eq!(id(Part::Value, &[1; 20]), None);
    assert_eq!(id(Part::Value, b""), None);
}

#[test]
fn references_are_fetched_by_their_escaped_subjects_and_may_be_shared() {
    check("\"B\"", |path| match path {
        "/schemas/ids/1?subject=t-value" => schema("\"E\"", &["a", "../b?"]),
        "/subjects/a/versions/1?deleted=true" => schema("[\"E\"]", &["../b?"]),
        "/subjects/..%2Fb%3F/versions/1?deleted=true" => {
            schema(r#"{"type":"enum","name":"E","symbols":["A","B"]}"#, &[])
        }
        _ => panic!("{path}"),
    });
}

#[test]
fn references_are_bounded() {
    check("form a cycle", |_| schema("", &["a"]));
    check("the subject '..'", |_| schema("", &[".."]));
    check("in a subject", |_| schema("", &[&"s".repeat(1_025)]));
    check("32 levels of references", |path| {
        schema("", &[&child(path, "a")])
    });
    check("1048576 bytes", |_| schema(&" ".repeat(2 << 20), &[]));
    check("1000 references", |path| match path.len() {
        ..50 => schema("", &[&child(path, "a"), &child(path, "b")]),
        _ => schema("", &[]),
    });
    check("with its references", |path| {
        schema(&" ".repeat(1 << 20), &[&child(path, "a")])
    });
}

#[test]
fn the_answers_of_a_registry_are_explained() {
    check("has no schema 1", |_| (404, json!({ "error_code": 40403 })));
    check("path of its URL", |_| (404, json!("Not found")));
    check("check its URL", |_| (200, json!([])));
    check("user and password", |_| (401, json!({})));
    check("its type is 'XML'", |_| {
        (200, json!({ "schema": "", "schemaType": "XML" }))
    });
}

#[test]
fn a_request_looks_up_sixteen_new_ids_and_the_next_one_goes_on() {
    let registry = registry(
        |path| match path.split('?').next().unwrap().ends_with('2') {
            true => (404, json!({ "error_code": 40403 })),
            false => schema("\"int\"", &[]),
        },
    );
    let first_deferred = || {
        let mut decoder = Decoder::for_request(registry.clone(), "t");
        (1..100).find(|id| decode(&mut decoder, *id) == Err(DecodeError::Deferred))
    };

    assert_eq!(first_deferred(), Some(17));
    assert_eq!(first_deferred(), Some(33));
}

#[test]
fn integers_do_not_use_up_the_lookups_of_a_request() {
    let mut decoder = Decoder::for_request(registry(|_| schema("\"int\"", &[])), "t");

    for key in (100..200_i64).map(|it| (it << 24).to_be_bytes()) {
        let frame = Frame::find::<&[u8]>(Part::Key, &key, &[]).expect("it looks like an id");
        assert!(decoder.decode(frame).is_err());
    }

    assert_eq!(decode(&mut decoder, 1).as_deref(), Ok("1"));
}

#[test]
fn only_the_not_found_of_a_registry_blames_the_record() {
    for (status, body, is_unavailable) in [
        (404, json!({ "error_code": 40403 }), false),
        (404, json!({ "error_code": 404 }), true),
        (404, json!("Not found"), true),
        (403, json!({ "error_code": 40301 }), true),
        (400, json!({}), true),
    ] {
        let registry = registry(move |_| (status, body.clone()));

        let error = decode(&mut Decoder::unlimited(registry, "t"), 1).unwrap_err();

        assert_eq!(
            matches!(error, DecodeError::Unavailable(_)),
            is_unavailable,
            "{error}"
        );
    }
}

#[test]
fn an_id_is_that_of_the_topics_context_or_else_of_the_default_one() {
    let registry = registry(|path| match path {
        "/schemas/ids/1?subject=cpu-value" => {
            let (status, mut body) = schema("\"E\"", &["e"]);
            body["subject"] = ":.team:cpu-value".into();
            (status, body)
        }
        "/subjects/%3A.team%3Ae/versions/1?deleted=true" => {
            schema(r#"{"type":"enum","name":"E","symbols":["A","B"]}"#, &[])
        }
        "/schemas/ids/1" => schema("\"int\"", &[]),
        _ => (404, json!({ "error_code": 40403 })),
    });

    let shown = ["other", "cpu", "other"]
        .map(|topic| decode(&mut Decoder::unlimited(registry.clone(), topic), 1).unwrap());

    assert_eq!(shown, ["1", "\"B\"", "1"]);
}

fn decode_key(decoder: &mut Decoder, key: &[u8]) -> Result<String, DecodeError> {
    let frame = Frame::find::<&[u8]>(Part::Key, key, &[]).expect("it looks like an id");
    decoder.decode(frame).map(|it| it.text)
}

#[test]
fn a_thousand_long_keys_cause_few_lookups_and_none_is_read_with_a_schema_of_another_topic() {
    let requests = Arc::new(Mutex::new(0));
    let counted = requests.clone();
    let registry = registry(move |path| {
        *counted.lock().unwrap() += 1;
        match path {
            "/schemas/ids/3" => schema("\"int\"", &[]),
            _ => (404, json!({ "error_code": 40403 })),
        }
    });
    let mut decoder = Decoder::unlimited(registry, "t");

    for key in [65_246_273_i64]
        .into_iter()
        .chain((1..=1_000).map(|it| it << 42))
    {
        assert!(
            decode_key(&mut decoder, &key.to_be_bytes()).is_err(),
            "{key}"
        );
    }

    assert!(*requests.lock().unwrap() < 20);
}

#[test]
fn a_windowed_key_is_shown_with_its_window() {
    let mut decoder = Decoder::unlimited(registry(|_| schema("\"string\"", &[])), "t");
    let [start, end] = [1_795_348_800_000_i64, 1_795_348_860_000].map(i64::to_be_bytes);
    let mut shown =
        |suffix: &[u8]| decode_key(&mut decoder, &[b"\0\0\0\0\x01\x02k", suffix].concat());
    let window = r#"{"key":"k","window_start":"2026-11-22T12:00:00Z""#;

    assert_eq!(shown(&start), Ok(format!("{window}}}")));
    assert_eq!(
        shown(&[&start[..], &[0; 4]].concat()),
        Ok(format!("{window}}}"))
    );
    let session = format!(r#"{window},"window_end":"2026-11-22T12:01:00Z"}}"#);
    assert_eq!(shown(&[end, start].concat()), Ok(session));
    assert!(shown(&[7; 8]).is_err());
}
