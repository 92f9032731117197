//! Black-box tests of the client commands: exit codes, blocking and side effects.
//! `tests/clients/commands.py` compares their output with that of Kafka's tools.

mod access;
mod bootstrap;
mod durability;
mod figures;
mod files;
mod members;
mod secured;
mod security;
mod shares;
mod transactions;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use crate::support::{Broker, Scratch, system, wait_for};
use serde_json::Value;
use thalweg_runtime::probe::free_ports;

const FAILED: Option<i32> = Some(1);
const USAGE: Option<i32> = Some(2);
const TRY_AGAIN: Option<i32> = Some(75);

/// A command's exit code and output.
#[derive(Debug)]
struct CommandOutput {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

/// Builds a `thalweg` command from space-separated `args`, for the broker at `address`.
fn command(address: &str, args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command
        .args(args.split(' '))
        .args(["--bootstrap-server", address])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    system::die_with_parent(&mut command);
    command
}

fn wait_for_output(child: Child) -> CommandOutput {
    let output = child.wait_with_output().expect("ours");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    CommandOutput {
        code: output.status.code(),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

fn run(address: &str, args: &str, input: &str) -> CommandOutput {
    let mut child = command(address, args).spawn().expect("spawn failed");
    let mut stdin = child.stdin.take().expect("piped");
    // A command that rejects its flags exits without reading its input.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    wait_for_output(child)
}

/// Returns the first line on the standard error of a command, and then kills it.
fn first_error_line(child: &mut Child) -> String {
    let mut errors = BufReader::new(child.stderr.take().expect("piped")).lines();
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(errors.next()));
    let line = receiver.recv_timeout(crate::support::TIMEOUT);
    child.kill().and_then(|()| child.wait()).expect("ours");
    line.expect("it is silent").expect("a line").expect("text")
}

/// Starts a broker and returns it with its address.
fn start(scratch: &Scratch) -> (Broker, String) {
    start_with(scratch, &[])
}

fn start_with(scratch: &Scratch, more: &[&str]) -> (Broker, String) {
    let flags = ["--cores", "2", "--allow-buffered"];
    let broker = Broker::start(&scratch.path("data"), &[&flags, more].concat());
    let address = broker.address.to_string();
    (broker, address)
}

/// Runs a command, asserts that it succeeds, and returns its standard output.
fn run_ok(address: &str, args: &str, input: &str) -> String {
    let result = run(address, args, input);
    assert_eq!(result.code, Some(0), "{args}: {result:?}");
    result.stdout
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns an address at which no process listens.
fn unused_address() -> String {
    free_ports(1).expect("one is free")[0].to_string()
}

#[test]
fn no_command_waits_in_silence() {
    // Its connections are established, but never read.
    let frozen = TcpListener::bind("127.0.0.1:0").expect("a port");
    let frozen = frozen.local_addr().map(|it| (it.to_string(), frozen));
    let ((frozen, _listener), absent) = (frozen.expect("bound"), unused_address());
    let cases = [
        (&frozen, "produce t", "has not responded"),
        (&frozen, "consume t --until-end", "has not responded"),
        (&frozen, "group list", "has not responded"),
        (&absent, "cluster status --wait", "no broker at"),
        (&absent, "cluster balance --wait", "no broker at"),
    ];

    let started = cases.map(|(address, args, _)| command(address, args).spawn());

    for (child, (_, args, reason)) in started.into_iter().zip(cases) {
        let line = first_error_line(&mut child.expect("spawn failed"));
        let is_explained = line.starts_with("thalweg: waiting for ") && line.contains(reason);
        assert!(is_explained, "{args}: {line}");
    }
}

#[test]
fn every_command_exits_with_a_retriable_error_if_no_broker_is_reachable() {
    let address = unused_address();

    for args in [
        "topic list",
        "topic create t",
        "produce t",
        "consume t",
        "config describe --topic t",
        "config set --broker-id 1 log.retention.ms=1",
        "group list",
        "group describe g",
        "transaction list",
    ] {
        let result = run(&address, args, "");

        assert_eq!(result.code, TRY_AGAIN, "{args}: {result:?}");
        let next = "start one with 'thalweg serve', or name another with --bootstrap-server";
        assert!(result.stderr.contains(next), "{args}: {result:?}");
    }
}

/// Consumes a topic and returns its keys and values as JSON.
fn records(address: &str, topic: &str) -> Vec<(Value, Value)> {
    let args = format!("consume {topic} --from-beginning --until-end --format json");
    let read = run_ok(address, &args, "");
    let records = read.lines().map(json);
    let pairs = records.map(|one| (one["key"].clone(), one["value"].clone()));
    pairs.collect()
}

#[test]
fn produce_reads_a_bom_and_crlf_and_stops_before_a_missing_separator() {
    let scratch = Scratch::new("commands-files");
    let (broker, address) = start(&scratch);
    let open_and_closed = [("1", "open"), ("2", "closed")];
    let open_and_closed = open_and_closed.map(|(key, value)| (key.into(), value.into()));

    let args = "produce windows --key-separator ;";
    let windows = run(&address, args, "\u{feff}1;open\r\n2;closed\r\n");
    let tabs = run(
        &address,
        r"produce tabs --key-separator \t",
        "1\topen\n2\tclosed\n",
    );
    let args = "produce odd --key-separator ,";
    let odd = run(&address, args, "2,closed\n1;open\n3,open\n");
    run_ok(&address, &format!("{args} --allow-missing-key"), "1;open\n");
    let raw = run(&address, "produce raw --raw", "open\r\n");

    let expected = "the byte-order mark at its start was left out; 2 lines ended with \\r\\n: \
                    the \\r was left out; --raw sends every byte";
    assert!(windows.stderr.contains(expected), "{windows:?}");
    assert_eq!(tabs.stderr, "2 records acknowledged.\n");
    assert_eq!(odd.code, Some(1), "{odd:?}");
    for expected in ["line 2 has no ','", "acknowledged before: 1\n"] {
        assert!(odd.stderr.contains(expected), "{odd:?}");
    }
    assert_eq!(raw.stderr, "1 record acknowledged.\n");
    assert_eq!(records(&address, "windows"), open_and_closed);
    assert_eq!(records(&address, "tabs"), open_and_closed);
    let without = (Value::Null, "1;open".into());
    assert_eq!(
        records(&address, "odd"),
        [("2".into(), "closed".into()), without]
    );
    assert_eq!(records(&address, "raw"), [(Value::Null, "open\r".into())]);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_topic_name_collision_is_rejected_with_the_existing_name() {
    let scratch = Scratch::new("commands-twin");
    let (broker, address) = start(&scratch);
    run_ok(&address, "produce a.b", "one\n");

    let twin = run(&address, "produce a_b", "two\n");

    assert_eq!(twin.code, FAILED, "{twin:?}");
    let expected = "a_b cannot be created because a.b exists";
    assert!(twin.stderr.contains(expected), "{twin:?}");
    assert_eq!(run_ok(&address, "topic list", ""), "a.b\n");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn reset_offsets_accepts_a_partition_list_and_rejects_an_ambiguous_time() {
    let scratch = Scratch::new("commands-reset");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 3", "");
    let moved = |flags: &str| {
        let args = format!("group reset-offsets g --execute --output json {flags}");
        run(&address, &args, "")
    };

    let without_offsets = moved("--to-latest");
    let some = moved("--topic t:0,2 --to-latest");
    let all = moved("--to-earliest");
    let seconds = moved("--topic t --to-datetime 1797940281");
    let absent = moved("--topic t:0,3 --to-latest");

    assert!(without_offsets.stderr.contains("has no offsets"));
    let some = json(&some.stdout);
    assert_eq!(
        json(&all.stdout)["offsets"].as_array().map(Vec::len),
        Some(2)
    );
    let partitions = some["offsets"].as_array().expect("a list").iter();
    let partitions: Vec<_> = partitions.map(|one| one["partition"].as_i64()).collect();
    assert_eq!(partitions, [Some(0), Some(2)]);
    assert_eq!(seconds.code, USAGE, "{seconds:?}");
    assert!(seconds.stderr.contains("1797940281000"), "{seconds:?}");
    assert_eq!(absent.code, FAILED, "{absent:?}");
    assert!(absent.stderr.contains("t:3"), "{absent:?}");
    assert_eq!(broker.stop().0, Some(0));
}

/// A host of a domain that is never registered (RFC 6761).
const NO_HOST: &str = "broker.invalid";

#[test]
fn an_unresolvable_host_is_reported_with_the_setting_to_change() {
    let result = run(&format!("{NO_HOST}:9092"), "topic list", "");
    assert_eq!(result.code, TRY_AGAIN, "{result:?}");
    let next = "name another with --bootstrap-server";
    assert!(result.stderr.contains(next), "{result:?}");

    let scratch = Scratch::new("commands-told");
    let data_dir = scratch.path("data");
    let mut serve = crate::support::serve(&data_dir, &["--cores", "1", "--allow-buffered"]);
    serve.args(["--advertise", &format!("{NO_HOST}:9092")]);
    let broker = Broker::start_with_parser(&data_dir, serve, |result| {
        let (_, listens) = result.split_once("listens on")?;
        let (address, _) = listens.split_once("clients use")?;
        address.trim().parse().ok()
    });
    let address = broker.address.to_string();
    run_ok(&address, "topic create t --partitions 1", "");
    for args in [
        "produce t",
        "consume t",
        "consume t --group g",
        "group list",
    ] {
        let result = run(&address, args, "a line\n");

        assert_eq!(result.code, TRY_AGAIN, "{args}: {result:?}");
        let head = format!("no broker at {NO_HOST}:9092: ");
        assert!(result.stderr.contains(&head), "{args}: {result:?}");
        assert!(
            result.stderr.contains("advertised.listeners"),
            "{args}: {result:?}"
        );
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn permanent_errors_do_not_use_the_retriable_exit_code() {
    let scratch = Scratch::new("commands-fail");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 2", "");

    for (args, code, expected) in [
        ("topic create t", FAILED, "TOPIC_ALREADY_EXISTS"),
        (
            "consume t --partition 9",
            FAILED,
            "t has no partition 9; it has 2",
        ),
        (
            "produce t --partition 9",
            FAILED,
            "t has no partition 9; it has 2",
        ),
        (
            "consume t --offset 9",
            FAILED,
            "`thalweg consume --from-beginning`",
        ),
        ("produce t --acks 2", USAGE, "'2' must be all, 1 or 0"),
        ("produce t --key-separator=", USAGE, "--key-separator"),
        ("topic alter t", USAGE, "nothing to alter"),
        ("topic replicate t", FAILED, "t: the cluster has one node"),
        ("topic replicate t --replicas 3", FAILED, "--peers"),
        ("topic replicate t --replicas 0", USAGE, "--replicas"),
    ] {
        let result = run(&address, args, "a line\n");

        assert_eq!(result.code, code, "{args}: {result:?}");
        assert!(result.stderr.contains(expected), "{args}: {result:?}");
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn an_unknown_topic_error_explains_how_to_list_or_create_topics() {
    let scratch = Scratch::new("commands-absent");
    let by_hand = ["--override", "auto.create.topics.enable=false"];
    let (broker, address) = start_with(&scratch, &by_hand);

    for args in [
        "topic describe absent",
        "topic alter absent --partitions 4",
        "topic replicate absent",
        "topic delete absent",
        "produce absent",
        "consume absent",
        "consume absent --group g",
        "config describe --topic absent",
        "config set --topic absent retention.ms=1",
        "group reset-offsets g --topic absent --to-earliest",
    ] {
        let result = run(&address, args, "a line\n");

        assert_eq!(result.code, FAILED, "{args}: {result:?}");
        let head = "absent: UNKNOWN_TOPIC_OR_PARTITION (3): ";
        let next = "`thalweg topic list` shows the existing topics, `thalweg topic create NAME` \
                    creates one\n";
        assert!(result.stderr.contains(head), "{args}: {result:?}");
        assert!(result.stderr.ends_with(next), "{args}: {result:?}");
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn records_sent_without_acknowledgement_arrive_and_are_not_called_acknowledged() {
    let scratch = Scratch::new("commands-acks");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 3", "");
    // More than one batch, so that several requests follow each other without a reply.
    let lines: Vec<String> = (0..20_000)
        .map(|number| format!("key {number}:{number:040}"))
        .collect();

    let text = run(
        &address,
        "produce t --acks 0 --key-separator :",
        &(lines.join("\n") + "\n"),
    );
    let counted = run_ok(&address, "produce t --acks 0 --output json", "one more\n");

    assert_eq!(text.code, Some(0), "{text:?}");
    let expected = "20000 records sent; none was acknowledged, as --acks 0 asks for.";
    assert!(text.stderr.contains(expected), "{text:?}");
    assert_eq!(
        (
            json(&counted)["sent"].as_u64(),
            json(&counted)["acknowledged"].as_u64()
        ),
        (Some(1), Some(0))
    );
    // With acks=0 the records may not have arrived yet, so wait for all of them.
    let read = run_ok(
        &address,
        "consume t --from-beginning --max-messages 20001",
        "",
    );
    let mut read: Vec<&str> = read.lines().collect();
    let mut sent: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.split(':').nth(1))
        .collect();
    sent.push("one more");
    read.sort_unstable();
    sent.sort_unstable();
    assert!(read == sent, "{} were read of {}", read.len(), sent.len());
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn consume_from_the_end_waits_for_new_records_and_stops_at_max_messages() {
    let scratch = Scratch::new("commands-tail");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 1", "");
    run_ok(&address, "produce t", "old\nolder\n");
    let mut reader = command(&address, "consume t --max-messages 5")
        .spawn()
        .expect("spawn failed");

    // The consumer's start offset is unknown, so produce until it exits.
    let mut client = broker.connect();
    let mut sent = 0;
    wait_for("five records", || {
        let value = format!("new {sent}");
        client.produce("t", 0, Some(crate::support::batch_of(&[value.as_bytes()])));
        sent += 1;
        reader.try_wait().expect("ours").map(|_| ())
    });

    let result = wait_for_output(reader);
    assert_eq!(result.code, Some(0), "{result:?}");
    let read: Vec<&str> = result.stdout.lines().collect();
    let first = read[0]
        .strip_prefix("new ")
        .and_then(|it| it.parse::<usize>().ok());
    let first = first.unwrap_or_else(|| panic!("it began with an old record: {result:?}"));
    let wanted: Vec<String> = (first..first + 5)
        .map(|number| format!("new {number}"))
        .collect();
    assert_eq!(read, wanted);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_brokers_configs_are_set_shown_and_unset_by_its_id() {
    let scratch = Scratch::new("commands-configs");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 1", "");
    let topic = json(&run_ok(&address, "topic describe t --output json", ""));
    let id = topic[0]["partitions"][0]["leader"].as_i64().expect("an id");
    let key = "log.retention.ms";
    let shown = |flags: &str| {
        let args = format!("config describe --broker-id {id} --output json{flags}");
        let all = json(&run_ok(&address, &args, ""));
        let found = all
            .as_array()
            .expect("configs")
            .iter()
            .find(|it| it["name"] == key);
        found.map(|it| (it["value"].clone(), it["source"].clone()))
    };

    assert_eq!(shown(""), None, "nobody set it yet");
    let set = run_ok(
        &address,
        &format!("config set --broker-id {id} {key}=77000000"),
        "",
    );
    assert_eq!(set, format!("broker {id}: set {key}.\n"));
    assert_eq!(shown(""), Some(("77000000".into(), "broker".into())));
    let text = run_ok(&address, &format!("config describe --broker-id {id}"), "");
    let row = text.lines().find(|line| line.contains(key)).expect("a row");
    let row: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(row, [key, "77000000", "broker"]);
    let unset = run_ok(
        &address,
        &format!("config unset --broker-id {id} {key}"),
        "",
    );
    assert_eq!(unset, format!("broker {id}: unset {key}.\n"));
    assert_eq!(shown(""), None);
    assert_eq!(shown(" --all"), Some((Value::Null, "default".into())));

    let other = run(&address, "config describe --broker-id 77", "");
    assert_eq!(other.code, FAILED);
    assert!(
        other
            .stderr
            .contains(&format!("there is no broker 77; there are {id} (node 1)")),
        "{other:?}"
    );
    let fixed = run(
        &address,
        &format!("config set --broker-id {id} num.partitions=3"),
        "",
    );
    assert_eq!(fixed.code, FAILED, "{fixed:?}");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_last_records_or_minutes_of_a_topic_are_shown() {
    let scratch = Scratch::new("commands-last");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 3", "");
    run_ok(&address, "produce t --partition 1", "a\nb\nc\n");
    run_ok(&address, "produce t --partition 0", "d\ne\n");
    let read = |flags: &str| {
        let text = run_ok(&address, &format!("consume t --until-end {flags}"), "");
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        lines.concat()
    };

    assert_eq!(read("--last 3"), "cde");
    assert_eq!(read("--last 2 --partition 1"), "bc");
    assert_eq!(read("--last 0"), "");
    assert_eq!(read("--last 99"), "abcde");
    assert_eq!(read("--at -5m"), "abcde");
    run_ok(&address, "topic create u", "");
    let deleted = run_ok(&address, "topic delete t u", "");
    assert_eq!(deleted, "Deleted topic t.\nDeleted topic u.\n");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_nodes_number_and_each_of_its_ids_name_the_same_broker() {
    let scratch = Scratch::new("commands-broker-id");
    let (broker, address) = start(&scratch);

    for set_by in [1, 1000, 1001] {
        let args = format!("config set --broker-id {set_by} log.retention.ms={set_by}000000");
        run_ok(&address, &args, "");

        for read_by in [1, 1000, 1001] {
            let args = format!("config describe --broker-id {read_by} --output json");
            let configs = json(&run_ok(&address, &args, ""));
            let mut configs = configs.as_array().expect("a list").iter();
            let set = configs.find(|config| config["name"] == "log.retention.ms");
            let set = set.expect("it was set");
            assert_eq!(set["value"], format!("{set_by}000000"));
        }
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn group_delete_continues_after_a_group_that_cannot_be_deleted() {
    let scratch = Scratch::new("commands-groups");
    let (broker, address) = start(&scratch);
    run_ok(&address, "topic create t --partitions 1", "");
    for group in ["one", "two"] {
        let args = format!("group reset-offsets {group} --topic t --to-earliest --execute");
        run_ok(&address, &args, "");
    }

    let result = run(&address, "group delete one absent two", "");

    assert_eq!(result.code, FAILED, "{result:?}");
    assert_eq!(result.stdout, "Deleted group one.\nDeleted group two.\n");
    let expected = "group absent: GROUP_ID_NOT_FOUND";
    assert!(result.stderr.contains(expected), "{result:?}");
    assert_eq!(broker.stop().0, Some(0));
}
