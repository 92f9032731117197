//! Tests of the console's API for records: browse, search, tail, export and produce.

mod api;
mod incomplete;

use serde_json::{Value, json};
use thalweg_wire::batch::{BatchBuilder, Codec};
use thalweg_wire::messages::DescribeProducersRequest;
use thalweg_wire::messages::describe_producers_request::TopicRequest;

use crate::support::client::{now, topic_name};
use crate::support::{Broker, Scratch, batch_of, wait_for};
use api::{Api, FLAGS, Node, values_of};

fn numbers(range: std::ops::Range<i64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Writes the values 0 to 99, 1 ms apart, unevenly to three of four partitions, in batches of every
/// codec. Returns the first timestamp.
fn node_with_a_hundred_records() -> (Node, i64) {
    let mut node = Node::start(4);
    let first_ms = now() - 1_000;
    for (codec, first) in Codec::ALL.into_iter().zip((0..).step_by(20)) {
        for partition in 0..3 {
            let values = (first..first + 20).filter(|number| (number % 5).min(2) == partition);
            let batch = values.fold(BatchBuilder::new().codec(codec), |batch, number| {
                batch.value(first_ms + number, number.to_string().as_bytes())
            });
            node.append(partition as i32, batch.build());
        }
    }
    (node, first_ms)
}

#[test]
fn pages_have_every_record_once_in_the_order_of_time() {
    let (mut node, first_ms) = node_with_a_hundred_records();
    let api = &node.api;

    let pages = api.pages("limit=7");

    assert_eq!(
        Vec::from_iter(pages.iter().flat_map(values_of)),
        numbers(0..100)
    );
    assert_eq!((pages.len(), &pages[0]["progress"]), (15, &json!(0.07)));
    assert_eq!(
        api.values(&format!("from=time:{}", first_ms + 93)),
        numbers(93..100)
    );
    assert_eq!(
        api.values(&format!("from=time:{}", first_ms + 100)),
        numbers(0..0)
    );
    assert_eq!(api.values("from=last:33&limit=10"), numbers(67..100));
    assert_eq!(api.values("from=last:0"), numbers(0..0));
    assert_eq!(api.values("from=last:10000"), numbers(0..100));
    assert_eq!(
        api.values("partition=1&from=offset:18&limit=1"),
        ["91", "96"]
    );
    assert_eq!(
        api.values(&format!("from=offset:{}", i64::MAX)),
        numbers(0..0)
    );

    node.append(3, batch_of(&[b"new"]));
    assert_eq!(values_of(&node.api.read_after(&pages[14], "")), ["new"]);
}

#[test]
fn pages_backwards_have_every_record_once_from_the_newest() {
    let (node, first_ms) = node_with_a_hundred_records();
    let reversed = |query: &str| {
        let values = node.api.values(&format!("order=desc&{query}"));
        Vec::from_iter(values.into_iter().rev())
    };
    let mut sevens = numbers(0..100);
    sevens.retain(|value| value.contains('7'));

    for limit in [1, 7, 1000] {
        assert_eq!(reversed(&format!("limit={limit}")), numbers(0..100));
        assert_eq!(reversed(&format!("limit={limit}&contains=7")), sevens);
    }
    assert_eq!(
        reversed(&format!("from=time:{}", first_ms + 9)),
        numbers(0..9)
    );
    assert_eq!(reversed("partition=1&from=offset:2"), ["1", "6"]);
    let mut hurried = reversed("contains=7&limit=2&budget_ms=0");
    hurried.sort_by_key(|value| value.parse::<i32>().unwrap());
    assert_eq!(hurried, sevens);
}

#[test]
fn a_start_takes_the_times_that_consume_takes() {
    let (node, _) = node_with_a_hundred_records();

    for (time, count) in [("-1h", 100), ("2020-01-01", 100), ("2200-01-01T10:00Z", 0)] {
        assert_eq!(node.api.values(&format!("from=time:{time}")).len(), count);
    }
}

#[test]
fn a_decoded_key_is_found_before_the_cut_and_can_be_posted_as_it_was_read() {
    let node = Node::start(1);
    let number = json!({ "base64": "AAAAAAAAACo=" });
    node.api
        .post(json!([{ "key": number, "value": number }, { "key": "421" }]))
        .json();

    let page = node.api.read("key=42&contains=42&value_bytes=1");
    let record = &page["records"][0];
    node.api.post(json!([{ "key": record["key"] }])).json();

    assert_eq!(record["key"]["decoded"], "42");
    assert_eq!(record["value"]["decoded"], "4");
    assert_eq!(record["value"]["is_decoded_truncated"], true);
    assert_eq!(node.api.read("key=42")["records"][1]["key"], record["key"]);
}

#[test]
fn a_search_without_time_goes_on_by_its_cursors_and_misses_nothing() {
    let (node, _) = node_with_a_hundred_records();

    let pages = node.api.pages("contains=7&budget_ms=0");

    let mut found: Vec<String> = pages.iter().flat_map(values_of).collect();
    found.sort_by_key(|value| value.parse::<i32>().unwrap());
    let mut expected = numbers(0..100);
    expected.retain(|value| value.contains('7'));
    assert_eq!(found, expected);
    let figures = |name| pages.iter().map(move |page| page[name].as_f64().unwrap());
    assert!(pages.len() > 10 && figures("progress").is_sorted_by(|one, next| one < next));
    assert_eq!(figures("scanned_records").sum::<f64>(), 100.0);
    assert_eq!(node.api.values("contains=7&limit=3").len(), expected.len());
}

#[test]
fn the_pages_of_a_search_count_each_record_once_in_either_order() {
    let (node, _) = node_with_a_hundred_records();

    for order in ["asc", "desc"] {
        for limit in [1, 3, 7] {
            let query = format!("contains=7&limit={limit}&order={order}");
            let pages = node.api.pages(&query);

            let sum = |name| pages.iter().filter_map(|it| it[name].as_u64()).sum::<u64>();
            let sums = ["scanned_records", "matched_records"].map(sum);
            assert_eq!(sums, [100, 19], "{query}");
        }
    }
}

/// Returns the name of an export, and its values.
fn export(node: &Node, query: &str) -> (String, Vec<String>) {
    let reply = node.api.get(&format!("format=ndjson&{query}"));
    let name = reply.head.split('"').nth(1).expect(&reply.body);
    let lines = reply.body.lines().map(|it| it.parse::<Value>().unwrap());
    let page = json!({ "records": lines.collect::<Value>() });
    (name.to_owned(), values_of(&page))
}

#[test]
fn an_export_has_the_requested_records_or_its_name_says_how_many_it_lacks() {
    let mut node = Node::start(1);
    node.append(0, batch_of(&[b"0", b"1", b"2", b"3", b"4"]));
    let lacking = |what| format!("t-lacks-{what}-incomplete.ndjson");

    for (query, name, values) in [
        ("limit=5", "t.ndjson".to_owned(), 0..5),
        ("from=last:2&limit=2", "t.ndjson".to_owned(), 3..5),
        ("regex=.&limit=2", lacking("up-to-3-records"), 0..2),
        ("offsets=0:2,0:1", "t.ndjson".to_owned(), 1..3),
        ("offsets=0:4,0:5", lacking("up-to-1-record"), 4..5),
    ] {
        assert_eq!(export(&node, query), (name, numbers(values)), "{query}");
    }
    assert_eq!(export(&node, "offsets=0:0,0:3").1, ["0", "3"]);
    assert_eq!(
        export(&node, "value_bytes=0").0,
        lacking("parts-of-5-records")
    );
    node.api.get("offsets=0:1").assert_error(400, "for exports");
}

#[test]
fn an_export_of_the_last_records_loses_the_oldest_to_its_size() {
    let mut node = Node::start(1);
    for digit in b'0'..=b'9' {
        let batch = BatchBuilder::new().codec(Codec::Zstd);
        node.append(0, batch.value(now(), &vec![digit; 2_000_000]).build());
    }

    let (name, values) = export(&node, "from=last:10");

    assert_eq!(name, "t-lacks-up-to-2-records-incomplete.ndjson");
    assert_eq!(
        String::from_iter(values.iter().map(|it| &it[..1])),
        "23456789"
    );
}

#[test]
fn a_search_selects_by_text_pattern_header_and_exact_field() {
    let node = Node::start(1);
    let [odd, even] =
        ["3", "2"].map(|last| format!(r#"{{"order":{{"id":900719925474099{last}}}}}"#));
    let source = |value: Value| json!([{ "name": "source", "value": value }]);
    let records = json!([
        { "value": odd, "headers": source("web".into()) },
        { "value": even, "headers": source(Value::Null) },
        { "key": "needle", "value": "<b>a.c</b>" },
        { "value": null },
    ]);
    node.api.post(records).json();

    for (query, expected) in [
        ("field=order.id=9007199254740993", &[odd.as_str()][..]),
        ("field=order.id", &[&odd, &even]),
        ("header=source", &[&odd, &even]),
        ("header=source=web", &[&odd]),
        ("header=source&contains=992%7D", &[&even]),
        ("contains=needle", &["<b>a.c</b>"]),
        ("contains=o.d", &[]),
        ("regex=o.d.*3%7D", &[&odd]),
        ("contains=&regex=", &[&odd, &even, "<b>a.c</b>", "-"]),
    ] {
        assert_eq!(node.api.values(query), expected, "{query}");
    }
}

#[test]
fn a_tail_returns_the_newest_records_and_counts_the_others() {
    let (mut node, _) = node_with_a_hundred_records();
    let start = node.api.read("tail=true");
    let many = numbers(100..200);
    let batch = many.iter().fold(BatchBuilder::new(), |it, value| {
        it.value(now(), value.as_bytes())
    });
    node.append(0, batch.build());

    let newest = node.api.read_after(&start, "tail=true&limit=5");
    let matching = node.api.read_after(&start, "tail=true&limit=2&regex=0$");
    node.append(3, batch_of(&[b"one more"]));
    let next = node.api.read_after(&newest, "tail=true&limit=5");

    let summary = |page: &Value| (values_of(page), page["skipped"].clone());
    assert_eq!(summary(&start), (Vec::new(), "0".into()));
    assert_eq!(summary(&newest), (numbers(195..200), "95".into()));
    assert_eq!(
        summary(&matching),
        (vec!["180".into(), "190".into()], "8".into())
    );
    assert_eq!(matching["matched_records"], 10);
    assert_eq!(summary(&next), (vec!["one more".into()], "0".into()));
}

#[test]
fn a_posted_record_is_read_back_unchanged() {
    let mut node = Node::start(3);
    let time = now().to_string();
    let headers = json!([{ "name": "h", "value": "" }, { "name": "h", "value": null }]);

    let written = node.api.post(json!([
        { "partition": 2, "value": "first" },
        { "key": "k" },
        { "partition": 2, "key": { "base64": "/wCA" }, "value": "gr\u{fc}n", "headers": headers,
          "timestamp_ms": time },
    ]));

    let keyed = thalweg_wire::partitioner::partition_of(b"k", 3);
    let last = (1 + usize::from(keyed == 2)).to_string();
    let written = &written.json()["records"];
    assert_eq!(written[1]["partition"], keyed);
    assert_eq!(written[2], json!({ "partition": 2, "offset": last }));
    let expected = json!([{
        "partition": 2, "offset": last, "timestamp_ms": time,
        "key": { "base64": "/wCA", "size": 3 }, "value": { "text": "gr\u{fc}n", "size": 5 },
        "headers": [{ "name": "h", "value": { "text": "", "size": 0 } }, headers[1]],
    }]);
    assert_eq!(node.api.read("header=h")["records"], expected);
    assert_eq!(
        node.api.read("regex=%5Ek$")["records"][0]["value"],
        Value::Null
    );
    assert_eq!(node.client.read_all("t", 2)[0], (0, "first".into()));
}

#[test]
fn a_partial_failure_names_the_records_that_were_written() {
    let node = Node::start_with(2, &[], &[("max.message.bytes", "1000")]);
    let record = |partition, size| json!({ "partition": partition, "value": "x".repeat(size) });

    let refused = node.api.post(json!([record(1, 2_000)]));
    let partly = node.api.post(json!([
        record(0, 1),
        record(0, 1),
        record(1, 2_000),
        record(0, 1)
    ]));

    refused.assert_error(413, "\"too_large\"");
    for expected in [
        "partly_written",
        "record 2 for t",
        "written records: 0-1, 3\"",
    ] {
        partly.assert_error(413, expected);
    }
    assert_eq!(node.api.values(""), ["x"; 3]);
}

#[test]
fn responses_are_bounded_however_well_the_records_compress() {
    let mut node = Node::start(1);
    let batch = (0..3).fold(BatchBuilder::new().codec(Codec::Zstd), |batch, _| {
        batch.value(now(), &vec![b'x'; 3 << 20])
    });
    node.append(0, batch.build());

    let cut = node.api.read("");
    let large = node.api.get("value_bytes=2097152");

    let value = json!({ "text": "x".repeat(64 << 10), "size": 3 << 20, "is_truncated": true });
    assert!(cut["records"][2]["value"] == value);
    assert!(cut["scanned_bytes"].as_u64() > Some(9 << 20));
    assert!((2 << 20..4 << 20).contains(&large.body.len()));
    assert_eq!(large.json()["is_complete"], false);
}

#[test]
fn an_export_is_an_attachment_in_which_no_cell_begins_a_formula() {
    let node = Node::start(1);
    let time = now();
    let records = json!([
        { "key": "@k", "value": "=SUM(1,\"2\")", "timestamp_ms": time },
        { "value": { "base64": "+/8=" }, "timestamp_ms": time },
    ]);
    node.api.post(records).json();

    let [csv, lines, cut] =
        ["csv", "ndjson", "csv&budget_ms=0"].map(|it| node.api.get(&format!("format={it}")));

    let rows = [
        "partition,offset,timestamp_ms,key,value,headers,key_encoding,value_encoding".to_owned(),
        format!(r#"0,0,{time},"'@k","'=SUM(1,""2"")","[]",text,text"#),
        format!(r#"0,1,{time},"","'+/8=","[]",null,base64"#),
    ];
    assert_eq!(csv.body, rows.join("\r\n") + "\r\n");
    assert!(
        csv.head.contains("attachment; filename=\"t.csv\""),
        "{csv:?}"
    );
    for expected in ["-incomplete.csv\"", "thalweg-lacks: up to 1 record\r"] {
        assert!(cut.head.contains(expected), "{cut:?}");
    }
    let parsed: Value = lines
        .body
        .lines()
        .map(|it| it.parse::<Value>().unwrap())
        .collect();
    assert_eq!(parsed, node.api.read("")["records"]);
}

#[test]
fn invalid_requests_are_refused_with_the_cause_and_write_nothing() {
    let mut node = Node::start(2);
    node.client.create_topic("other", 2);
    let cursor = |page: Value| format!("cursor={}", page["cursor"].as_str().unwrap());
    let foreign = cursor(node.api.send("GET", "topics/other/records", "").json());
    let reversed = cursor(node.api.read("order=desc"));
    let misplaced = cursor(node.api.read("partition=0")) + "&partition=1";

    for (query, status, expected) in [
        ("cursor=AQID", 400, "invalid_cursor"),
        (&foreign, 400, "of another topic"),
        (&misplaced, 400, "of other partitions"),
        ("partition=2", 404, "no partition 2"),
        ("partition=-1", 404, "no partition -1"),
        ("from=time:-2", 400, "parameter from"),
        ("from=time:1798663505", 400, "look like seconds"),
        ("order=desc&tail=true", 400, "cannot tail"),
        (&reversed, 400, "of the other order"),
        ("field=a%3E1,5", 400, "take a number"),
        ("from=last:10001", 400, "parameter from"),
        ("limit=0", 400, "from 1 to 1000"),
        ("regex=(", 400, "unclosed group"),
        ("isolation=none", 400, "parameter isolation"),
        ("contain=x", 400, "parameter contain is unknown"),
    ] {
        node.api.get(query).assert_error(status, expected);
    }
    for (second, status, expected) in [
        (
            json!({ "vaule": "x" }),
            400,
            "record 1: field vaule is unknown",
        ),
        (
            json!({ "value": { "id": 1 } }),
            400,
            "send JSON as a string",
        ),
        (json!({ "key": { "base64": "!" } }), 400, "invalid base64"),
        (json!({ "timestamp_ms": -1 }), 400, "timestamp_ms must"),
        (json!({ "partition": 2 }), 404, "no partition 2"),
    ] {
        node.api
            .post(json!([{}, second]))
            .assert_error(status, expected);
    }
    let absent = node
        .api
        .send("POST", "topics/absent/records", r#"{"records":[{}]}"#);
    absent.assert_error(404, "UNKNOWN_TOPIC_OR_PARTITION");
    assert_eq!(node.api.values(""), numbers(0..0));
}

#[test]
fn posts_are_idempotent_and_share_one_producer_id() {
    let mut node = Node::start(1);

    for _ in 0..3 {
        node.api.post(json!([{ "value": "same" }])).json();
    }

    let topic = TopicRequest::default().with_name(topic_name("t"));
    let topics = vec![topic.with_partition_indexes(vec![0])];
    let request = DescribeProducersRequest::default().with_topics(topics);
    let reply = node.client.call(&request, 0);
    let producers = reply.topics[0].partitions[0].active_producers.iter();
    assert_eq!(Vec::from_iter(producers.map(|it| it.producer_epoch)), [2]);
    assert_eq!(node.api.values(""), ["same"; 3]);
}

#[test]
fn a_partition_outside_of_the_records_of_a_post_is_refused() {
    let node = Node::start(2);
    let post = |target, body| node.api.send("POST", target, body);

    let in_body = post("topics/t/records", r#"{"partition":1,"records":[{}]}"#);
    let in_query = post("topics/t/records?partition=1", r#"{"records":[{}]}"#);

    in_body.assert_error(400, "field partition is unknown");
    in_query.assert_error(400, "no parameters");
    assert_eq!(node.api.values(""), numbers(0..0));
}

#[test]
fn records_need_the_permissions_of_the_user() {
    let scratch = Scratch::new("records");
    let [users, config] = ["users", "server.properties"].map(|name| scratch.path(name));
    std::fs::write(&users, "admin=secret-1\nann=secret-2\n").unwrap();
    let listen = thalweg_runtime::probe::free_ports(1).unwrap()[0];
    let plain = thalweg_runtime::probe::free_ports(1).unwrap()[0];
    let properties = format!(
        "listeners=SASL_PLAINTEXT://{listen},PLAINTEXT://{plain}\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.initial.users.file={}\n\
         super.users=User:admin\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n",
        users.display()
    );
    std::fs::write(&config, properties).unwrap();
    let mut serve = std::process::Command::new(env!("CARGO_BIN_EXE_thalweg"));
    serve.arg("serve").args(FLAGS).arg("--config").arg(config);
    crate::support::system::die_with_parent(serve.arg("--data-dir").arg(scratch.path("data")));
    let broker = Broker::start_at(&scratch.path("data"), serve, Some(plain));
    let [admin, ann, nobody] =
        [Some("admin:secret-1"), Some("ann:secret-2"), None].map(|login| Api {
            login,
            ..Api::of(&broker)
        });
    admin
        .send("POST", "topics", r#"{"name":"t","partitions":1}"#)
        .json();
    admin.post(json!([{ "value": "private" }])).json();
    let grant = |operation| {
        let acl = json!({ "principal": "User:ann", "host": "*", "operation": operation,
            "permission": "ALLOW", "resource_type": "TOPIC", "pattern_type": "LITERAL",
            "resource": "t" });
        admin.send("POST", "acls", &acl.to_string()).json();
    };

    nobody.get("").assert_error(401, "login_required");
    ann.get("").assert_error(403, "TOPIC_AUTHORIZATION_FAILED");
    grant("DESCRIBE");
    wait_for("the ACL", || {
        (ann.get("from=latest").status == 200).then_some(())
    });
    for query in [
        "",
        "contains=private",
        "format=csv",
        "from=last:1&tail=true",
    ] {
        ann.get(query)
            .assert_error(403, "TOPIC_AUTHORIZATION_FAILED");
    }
    grant("READ");
    wait_for("the ACL", || (ann.get("").status == 200).then_some(()));
    ann.post(json!([{}]))
        .assert_error(403, "TOPIC_AUTHORIZATION_FAILED");
    assert_eq!(ann.values(""), ["private"]);
}

#[test]
fn the_newest_records_are_shown_while_the_schema_registry_hangs() {
    // The kernel accepts connections to this port, and nothing answers them.
    let registry = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", registry.local_addr().unwrap());
    let mut node = Node::start_with(1, &["--console-schema-registry-url", &url], &[]);
    // The lookup for the first record takes as long as a read without a registry may.
    node.append(0, batch_of(&[b"\0\0\0\0\x01framed", b"plain"]));

    let page = node.api.read("order=desc");

    assert_eq!(values_of(&page)[0], "plain");
    let error = page["records"][1]["value"]["decode_error"].to_string();
    assert!(error.contains("does not answer in time"), "{page}");
    assert_eq!(page["is_complete"], true);
}
