//! What commands that ask a broker do where it shows only from the outside: how they end, what they
//! wait for, what they change. `tests/clients/commands.py` compares their words with Kafka's.

mod support;

#[path = "commands/durability.rs"]
mod durability;
#[path = "commands/members.rs"]
mod members;
#[path = "commands/shares.rs"]
mod shares;
#[path = "commands/transactions.rs"]
mod transactions;

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use support::{Broker, Scratch, system, wait_for};
use thalweg::runtime::probe::free_ports;
use thalweg::wire::StrBytes;
use thalweg::wire::messages::{DescribeGroupsRequest, GroupId};

/// Of a member that `consume` is.
const SESSION: Duration = Duration::from_secs(10);
const FAILED: Option<i32> = Some(1);
const USAGE: Option<i32> = Some(2);
const TRY_AGAIN: Option<i32> = Some(75);

/// How a command ended, and what it said.
#[derive(Debug)]
struct Said {
    code: Option<i32>,
    out: String,
    errors: String,
}

/// The words of a command, against the broker at `address`.
fn command(address: &str, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command
        .args(words.split(' '))
        .args(["--bootstrap-server", address])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    system::die_with_parent(&mut command);
    command
}

fn said(child: Child) -> Said {
    let output = child.wait_with_output().expect("ours");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Said {
        code: output.status.code(),
        out: text(output.stdout),
        errors: text(output.stderr),
    }
}

fn run(address: &str, words: &str, input: &str) -> Said {
    let mut child = command(address, words).spawn().expect("it can be started");
    let mut stdin = child.stdin.take().expect("piped");
    // One that refuses its flags reads nothing.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    said(child)
}

/// A broker, and where it listens.
fn start(scratch: &Scratch) -> (Broker, String) {
    start_with(scratch, &[])
}

fn start_with(scratch: &Scratch, more: &[&str]) -> (Broker, String) {
    let flags = ["--cores", "2", "--allow-buffered"];
    let broker = Broker::start(&scratch.path("data"), &[&flags, more].concat());
    let address = broker.address.to_string();
    (broker, address)
}

/// Runs a command that must end well; what it said on standard output.
fn done(address: &str, words: &str, input: &str) -> String {
    let said = run(address, words, input);
    assert_eq!(said.code, Some(0), "{words}: {said:?}");
    said.out
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// An address at which no process listens.
fn nobody() -> String {
    free_ports(1).expect("one is free")[0].to_string()
}

#[test]
fn where_no_broker_answers_every_command_says_so_and_invites_to_try_again() {
    let address = nobody();

    for words in [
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
        let said = run(&address, words, "");

        assert_eq!(said.code, TRY_AGAIN, "{words}: {said:?}");
        let next = "start one with 'thalweg serve', or name another with --bootstrap-server";
        assert!(said.errors.contains(next), "{words}: {said:?}");
    }
}

#[test]
fn of_several_brokers_the_first_that_answers_is_asked() {
    let scratch = Scratch::new("commands-several");
    let (broker, address) = start(&scratch);

    done(&format!("{}, {address}", nobody()), "topic create t", "");
    let alone = run(&format!("{},{}", nobody(), nobody()), "topic list", "");

    assert_eq!(done(&address, "topic list", ""), "t\n");
    assert_eq!(alone.code, TRY_AGAIN, "{alone:?}");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_broker_can_be_named_once_for_all_commands() {
    let scratch = Scratch::new("commands-named");
    let (broker, address) = start(&scratch);
    let run = |words: &[&str], named: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(words).env("THALWEG_BOOTSTRAP_SERVER", named);
        command.output().expect("it can be started").status.code()
    };

    let named = run(&["topic", "create", "t"], &address);
    let before = ["--bootstrap-server", &address, "topic", "describe", "t"];
    let flag_first = run(&before, &nobody());

    assert_eq!((named, flag_first), (Some(0), Some(0)));
    assert_eq!(run(&["topic", "list"], &nobody()), TRY_AGAIN);
    assert_eq!(run(&["topic", "list"], " ,"), USAGE);
    assert_eq!(broker.stop().0, Some(0));
}

/// Keys and values as JSON shows them.
fn records(address: &str, topic: &str) -> Vec<(Value, Value)> {
    let words = format!("consume {topic} --from-beginning --until-end --format json");
    let read = done(address, &words, "");
    let records = read.lines().map(json);
    let pairs = records.map(|one| (one["key"].clone(), one["value"].clone()));
    pairs.collect()
}

#[test]
fn a_file_as_people_save_it_becomes_the_records_that_it_shows_and_the_rest_is_told() {
    let scratch = Scratch::new("commands-files");
    let (broker, address) = start(&scratch);
    let open_and_closed = [("1", "open"), ("2", "closed")];
    let open_and_closed = open_and_closed.map(|(key, value)| (key.into(), value.into()));

    let words = "produce windows --key-separator ;";
    let windows = run(&address, words, "\u{feff}1;open\r\n2;closed\r\n");
    let tabs = run(
        &address,
        r"produce tabs --key-separator \t",
        "1\topen\n2\tclosed\n",
    );
    let odd = run(
        &address,
        "produce odd --key-separator ,",
        "1;open\n2,closed\n",
    );
    let raw = run(&address, "produce raw --raw", "open\r\n");

    let told = "the byte-order mark at its start was left out; 2 lines ended with \\r\\n: the \\r \
                was left out; --raw sends every byte";
    assert!(windows.errors.contains(told), "{windows:?}");
    assert_eq!(tabs.errors, "2 records acknowledged.\n");
    let told = "1 line has no ',', line 1 first: sent as records without a key";
    assert!(odd.errors.contains(told), "{odd:?}");
    assert_eq!(raw.errors, "1 record acknowledged.\n");
    assert_eq!(records(&address, "windows"), open_and_closed);
    assert_eq!(records(&address, "tabs"), open_and_closed);
    let without = (Value::Null, "1;open".into());
    assert_eq!(
        records(&address, "odd"),
        [without, ("2".into(), "closed".into())]
    );
    assert_eq!(records(&address, "raw"), [(Value::Null, "open\r".into())]);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_topic_that_can_not_be_made_beside_another_is_refused_with_its_name() {
    let scratch = Scratch::new("commands-twin");
    let (broker, address) = start(&scratch);
    done(&address, "produce a.b", "one\n");

    let twin = run(&address, "produce a_b", "two\n");

    assert_eq!(twin.code, FAILED, "{twin:?}");
    let told = "a_b can not be made beside a.b";
    assert!(twin.errors.contains(told), "{twin:?}");
    assert_eq!(done(&address, "topic list", ""), "a.b\n");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_group_is_moved_in_some_partitions_only_and_never_by_a_time_that_may_be_another() {
    let scratch = Scratch::new("commands-reset");
    let (broker, address) = start(&scratch);
    done(&address, "topic create t --partitions 3", "");
    let moved = |flags: &str| {
        let words = format!("group reset-offsets g --execute --output json {flags}");
        run(&address, &words, "")
    };

    let without_offsets = moved("--to-latest");
    let some = moved("--topic t:0,2 --to-latest");
    let all = moved("--to-earliest");
    let seconds = moved("--topic t --to-datetime 1797940281");
    let absent = moved("--topic t:0,3 --to-latest");

    assert!(without_offsets.errors.contains("has no offsets"));
    let some = json(&some.out);
    assert_eq!(json(&all.out)["offsets"].as_array().map(Vec::len), Some(2));
    let partitions = some["offsets"].as_array().expect("a list").iter();
    let partitions: Vec<_> = partitions.map(|one| one["partition"].as_i64()).collect();
    assert_eq!(partitions, [Some(0), Some(2)]);
    assert_eq!(seconds.code, USAGE, "{seconds:?}");
    assert!(seconds.errors.contains("1797940281000"), "{seconds:?}");
    assert_eq!(absent.code, FAILED, "{absent:?}");
    assert!(absent.errors.contains("t:3"), "{absent:?}");
    assert_eq!(broker.stop().0, Some(0));
}

/// A host of a domain that is never registered (RFC 6761).
const NO_HOST: &str = "broker.invalid";

#[test]
fn a_name_that_leads_nowhere_is_told_with_what_would_change_it() {
    let said = run(&format!("{NO_HOST}:9092"), "topic list", "");
    assert_eq!(said.code, TRY_AGAIN, "{said:?}");
    let next = "name another with --bootstrap-server";
    assert!(said.errors.contains(next), "{said:?}");

    let scratch = Scratch::new("commands-told");
    let data_dir = scratch.path("data");
    let mut serve = support::serve(&data_dir, &["--cores", "1", "--allow-buffered"]);
    serve.args(["--advertise", &format!("{NO_HOST}:9092")]);
    let broker = Broker::start_told(&data_dir, serve, |said| {
        let (_, listens) = said.split_once("listens on")?;
        let (address, _) = listens.split_once("clients use")?;
        address.trim().parse().ok()
    });
    let address = broker.address.to_string();
    done(&address, "topic create t --partitions 1", "");
    for words in [
        "produce t",
        "consume t",
        "consume t --group g",
        "group list",
    ] {
        let said = run(&address, words, "a line\n");

        assert_eq!(said.code, TRY_AGAIN, "{words}: {said:?}");
        let head = format!("no broker at {NO_HOST}:9092: ");
        assert!(said.errors.contains(&head), "{words}: {said:?}");
        assert!(
            said.errors.contains("advertised.listeners"),
            "{words}: {said:?}"
        );
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn what_would_fail_again_does_not_invite_to_try_again() {
    let scratch = Scratch::new("commands-fail");
    let (broker, address) = start(&scratch);
    done(&address, "topic create t --partitions 2", "");

    for (words, code, told) in [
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
        ("produce t --acks 2", USAGE, "'2' is none of all, 1 and 0"),
        ("produce t --key-separator=", USAGE, "--key-separator"),
        ("topic alter t", USAGE, "nothing to alter"),
        ("topic replicate t", FAILED, "t: one node is there"),
        ("topic replicate t --replicas 3", FAILED, "--peers"),
        ("topic replicate t --replicas 0", USAGE, "--replicas"),
    ] {
        let said = run(&address, words, "a line\n");

        assert_eq!(said.code, code, "{words}: {said:?}");
        assert!(said.errors.contains(told), "{words}: {said:?}");
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_command_about_a_topic_that_is_not_there_says_how_to_find_or_make_one() {
    let scratch = Scratch::new("commands-absent");
    let by_hand = ["--override", "auto.create.topics.enable=false"];
    let (broker, address) = start_with(&scratch, &by_hand);

    for words in [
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
        let said = run(&address, words, "a line\n");

        assert_eq!(said.code, FAILED, "{words}: {said:?}");
        let head = "absent: UNKNOWN_TOPIC_OR_PARTITION (3): ";
        let next = "`thalweg topic list` shows the topics that are there, \
                    `thalweg topic create NAME` makes one\n";
        assert!(said.errors.contains(head), "{words}: {said:?}");
        assert!(said.errors.ends_with(next), "{words}: {said:?}");
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn records_sent_without_acknowledgement_arrive_and_are_not_called_acknowledged() {
    let scratch = Scratch::new("commands-acks");
    let (broker, address) = start(&scratch);
    done(&address, "topic create t --partitions 3", "");
    // More than one batch, so that several requests follow each other without a reply.
    let lines: Vec<String> = (0..20_000)
        .map(|number| format!("key {number}:{number:040}"))
        .collect();

    let text = run(
        &address,
        "produce t --acks 0 --key-separator :",
        &(lines.join("\n") + "\n"),
    );
    let counted = done(&address, "produce t --acks 0 --output json", "one more\n");

    assert_eq!(text.code, Some(0), "{text:?}");
    let words = "20000 records sent; none was acknowledged, as --acks 0 asks for.";
    assert!(text.errors.contains(words), "{text:?}");
    assert_eq!(
        (
            json(&counted)["sent"].as_u64(),
            json(&counted)["acknowledged"].as_u64()
        ),
        (Some(1), Some(0))
    );
    // Without acknowledgements it is unknown when they are there: this waits for them.
    let read = done(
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
fn a_consumer_that_begins_at_the_end_waits_for_what_comes_and_stops_after_so_many() {
    let scratch = Scratch::new("commands-tail");
    let (broker, address) = start(&scratch);
    done(&address, "topic create t --partitions 1", "");
    done(&address, "produce t", "old\nolder\n");
    let mut reader = command(&address, "consume t --max-messages 5")
        .spawn()
        .expect("it can be started");

    // It is unknown where it began to read, so records are sent until it has enough.
    let mut client = broker.connect();
    let mut sent = 0;
    wait_for("five records", || {
        let value = format!("new {sent}");
        client.produce("t", 0, Some(support::batch_of(&[value.as_bytes()])));
        sent += 1;
        reader.try_wait().expect("ours").map(|_| ())
    });

    let said = said(reader);
    assert_eq!(said.code, Some(0), "{said:?}");
    let read: Vec<&str> = said.out.lines().collect();
    let first = read[0]
        .strip_prefix("new ")
        .and_then(|it| it.parse::<usize>().ok());
    let first = first.unwrap_or_else(|| panic!("it began with an old record: {said:?}"));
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
    done(&address, "topic create t --partitions 1", "");
    let topic = json(&done(&address, "topic describe t --output json", ""));
    let id = topic[0]["partitions"][0]["leader"].as_i64().expect("an id");
    let key = "log.retention.ms";
    let shown = |flags: &str| {
        let words = format!("config describe --broker-id {id} --output json{flags}");
        let all = json(&done(&address, &words, ""));
        let found = all
            .as_array()
            .expect("configs")
            .iter()
            .find(|it| it["name"] == key);
        found.map(|it| (it["value"].clone(), it["source"].clone()))
    };

    assert_eq!(shown(""), None, "nobody set it yet");
    let set = done(
        &address,
        &format!("config set --broker-id {id} {key}=77000000"),
        "",
    );
    assert_eq!(set, format!("broker {id}: set {key}.\n"));
    assert_eq!(shown(""), Some(("77000000".into(), "broker".into())));
    let text = done(&address, &format!("config describe --broker-id {id}"), "");
    let row = text.lines().find(|line| line.contains(key)).expect("a row");
    let row: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(row, [key, "77000000", "broker"]);
    let unset = done(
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
            .errors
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
    done(&address, "topic create t --partitions 3", "");
    done(&address, "produce t --partition 1", "a\nb\nc\n");
    done(&address, "produce t --partition 0", "d\ne\n");
    let read = |flags: &str| {
        let text = done(&address, &format!("consume t --until-end {flags}"), "");
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        lines.concat()
    };

    assert_eq!(read("--last 3"), "cde");
    assert_eq!(read("--last 2 --partition 1"), "bc");
    assert_eq!(read("--last 0"), "");
    assert_eq!(read("--last 99"), "abcde");
    assert_eq!(read("--at -5m"), "abcde");
    done(&address, "topic create u", "");
    let deleted = done(&address, "topic delete t u", "");
    assert_eq!(deleted, "Deleted topic t.\nDeleted topic u.\n");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_nodes_number_and_each_of_its_ids_name_the_same_broker() {
    let scratch = Scratch::new("commands-broker-id");
    let (broker, address) = start(&scratch);

    for set_by in [1, 1000, 1001] {
        let words = format!("config set --broker-id {set_by} log.retention.ms={set_by}000000");
        done(&address, &words, "");

        for read_by in [1, 1000, 1001] {
            let words = format!("config describe --broker-id {read_by} --output json");
            let configs = json(&done(&address, &words, ""));
            let mut configs = configs.as_array().expect("a list").iter();
            let set = configs.find(|config| config["name"] == "log.retention.ms");
            let set = set.expect("it was set");
            assert_eq!(set["value"], format!("{set_by}000000"));
        }
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_member_whose_output_is_not_read_for_longer_than_its_session_prints_each_record_once() {
    let scratch = Scratch::new("commands-slow");
    let at_once = ["--override", "group.initial.rebalance.delay.ms=0"];
    let (broker, address) = start_with(&scratch, &at_once);
    done(&address, "topic create t --partitions 1", "");
    // More than a pipe holds, and less than a round brings.
    let lines = (0..10_000).map(|number| format!("{number:050}\n"));
    let lines: String = lines.collect();
    done(&address, "produce t", &lines);

    let words = "consume t --group g --from-beginning --until-end";
    let reader = command(&address, words).spawn();
    let reader = reader.expect("it can be started");
    let mut client = broker.connect();
    let mut members = || {
        let group = GroupId(StrBytes::from_static_str("g"));
        let ask = DescribeGroupsRequest::default().with_groups(vec![group]);
        client.call(&ask, 0).groups[0].members.len()
    };
    let joined = wait_for("a member", || (members() == 1).then(Instant::now));
    wait_for("the end of a session without heartbeats", || {
        assert_eq!(members(), 1, "the group has lost it");
        (joined.elapsed() > SESSION).then_some(())
    });
    let said = said(reader);

    assert_eq!(said.code, Some(0), "{}", said.errors);
    assert!(said.out == lines, "{} bytes were read", said.out.len());
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn groups_are_deleted_also_where_one_among_them_can_not_be() {
    let scratch = Scratch::new("commands-groups");
    let (broker, address) = start(&scratch);
    done(&address, "topic create t --partitions 1", "");
    for group in ["one", "two"] {
        let words = format!("group reset-offsets {group} --topic t --to-earliest --execute");
        done(&address, &words, "");
    }

    let said = run(&address, "group delete one absent two", "");

    assert_eq!(said.code, FAILED, "{said:?}");
    assert_eq!(said.out, "Deleted group one.\nDeleted group two.\n");
    let told = "group absent: GROUP_ID_NOT_FOUND";
    assert!(said.errors.contains(told), "{said:?}");
    assert_eq!(broker.stop().0, Some(0));
}
