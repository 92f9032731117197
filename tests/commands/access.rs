//! `thalweg user` and `thalweg acl` against a broker with an authorizer.

use serde_json::{Value, json};

use super::secured::{PASSWORD, Secured, assert_fails, sasl, write};
use super::{FAILED, USAGE, command, run, run_ok, start};
use crate::support::Scratch;
use crate::support::terminal::{INTERRUPT, Terminal};

fn json_of(secured: &Secured, args: &str) -> Value {
    serde_json::from_str(&secured.admin(&format!("{args} --output json"))).expect("JSON")
}

fn logs_in(secured: &Secured, mechanism: &str, user: &str, password: &str) -> bool {
    secured.properties("probe", "SASL_SSL", &sasl(mechanism, user, password));
    secured.run_as("probe", "topic list", "").code == Some(0)
}

/// Starts a broker with the topic `eu.orders` and the user `bob`. No ACLs are created.
fn start_with_bob(name: &str) -> Secured {
    let secured = Secured::start(Scratch::new(name), "");
    secured.admin("topic create eu.orders");
    let added = json_of(&secured, "user add bob --generate-password");
    secured.login("bob", added["password"].as_str().expect("a password"));
    secured
}

#[test]
fn users_are_added_with_a_password_from_each_source_listed_and_removed() {
    let secured = Secured::start(Scratch::new("users"), "");
    let file = write(&secured.scratch, "password", "from file\r\n");
    let only_256 = "--mechanism scram-sha-256 --iterations 5000";

    let piped = secured.run_as("admin", "user add a=,b", "piped s3cret\n");
    secured.admin(&format!("user add filed --password-file {file} {only_256}"));
    let generated = secured.admin("user add random --generate-password");

    assert_eq!(piped.code, Some(0), "{piped:?}");
    assert!(!format!("{piped:?}").contains("s3cret"));
    assert!(logs_in(&secured, "SCRAM-SHA-256", "a=,b", "piped s3cret"));
    assert!(logs_in(&secured, "SCRAM-SHA-512", "a=,b", "piped s3cret"));
    assert!(logs_in(&secured, "SCRAM-SHA-256", "filed", "from file"));
    let generated = generated.split_whitespace().last().expect("a password");
    assert!(logs_in(&secured, "PLAIN", "random", generated));
    let credentials = json!([{"mechanism": "SCRAM-SHA-256", "iterations": 5000}]);
    let filed = json!({"user": "filed", "credentials": credentials});
    assert_eq!(json_of(&secured, "user list")[2], filed);

    secured.admin("user remove filed");
    secured.admin("user remove random");

    assert!(!logs_in(&secured, "SCRAM-SHA-512", "random", generated));
    assert_eq!(secured.admin("user list").lines().count(), 3);
    let again = secured.run_as("admin", "user remove filed", "");
    assert_fails(&again, FAILED, "there is no user filed");
    let empty = secured.run_as("admin", "user add empty", "\n");
    assert_fails(&empty, USAGE, "--generate-password");
    let template = write(&secured.scratch, "template", "pre-${PASSWORD}\n");
    let unfilled = secured.run_as(
        "admin",
        &format!("user add t --password-file {template}"),
        "",
    );
    assert_fails(&unfilled, USAGE, "is not replaced");
    let prefixed = secured.run_as("admin", "user add User:x --generate-password", "");
    assert_fails(&prefixed, USAGE, "leave out the prefix");
    let itself = secured.run_as("admin", "user remove admin", "");
    assert_fails(&itself, USAGE, "as another administrator");
    assert_eq!(secured.admin("user list").lines().count(), 3);
}

#[test]
fn after_a_change_for_one_mechanism_the_old_password_is_valid_for_none() {
    let secured = Secured::start(Scratch::new("one-mechanism"), "");
    let set = |args: &str, password: &str| {
        let added = secured.run_as("admin", &format!("user add {args}"), password);
        assert_eq!(added.code, Some(0), "{added:?}");
    };
    let accepted = |user: &str, password: &str| {
        ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].map(|it| logs_in(&secured, it, user, password))
    };
    set("ann", "old\n");

    set("ann --mechanism SCRAM-SHA-512", "new\n");
    set("admin --mechanism SCRAM-SHA-256", "new\n");

    assert_eq!(accepted("ann", "old"), [false; 3]);
    assert_eq!(accepted("ann", "new"), [true, false, true]);
    assert_eq!(accepted("admin", PASSWORD), [false; 3]);
    assert_eq!(accepted("admin", "new"), [true, true, false]);
}

#[test]
fn a_password_is_typed_twice_without_echo_and_an_administrator_may_change_their_own() {
    let secured = Secured::start(Scratch::new("prompt"), "");
    let type_in = |entries: &[&str]| {
        let mut add = command(&secured.address("SASL_SSL").to_string(), "user add admin");
        add.arg("--command-config")
            .arg(secured.scratch.path("admin"));
        let mut terminal = Terminal::start(add);
        for (prompt, entry) in ["Password: ", "Repeat it: "].iter().zip(entries) {
            terminal.await_text(prompt);
            terminal.press(entry);
        }
        let (status, shown) = terminal.end();
        assert!(!shown.contains("s3cret"), "{shown}");
        status.code()
    };

    assert_eq!(type_in(&[INTERRUPT]), FAILED);
    assert_eq!(type_in(&["a-s3cret\n", "b-s3cret\n"]), FAILED);
    assert_eq!(type_in(&["new-s3cret\n", "new-s3cret\n"]), Some(0));

    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        assert!(logs_in(&secured, mechanism, "admin", "new-s3cret"));
        assert!(!logs_in(&secured, mechanism, "admin", PASSWORD));
    }
}

#[test]
fn the_sets_let_a_user_produce_and_consume_until_they_are_revoked() {
    let secured = start_with_bob("sets");
    let produce = || secured.run_as("bob", "produce eu.orders", "r\n");
    let consume = "consume eu.orders --group g1 --from-beginning --until-end";
    let producer = "--user bob --producer --topic eu.orders --transactional-id-prefix x";
    let consumer = "--user bob --consumer --topic-prefix eu. --group-prefix g";

    secured.admin(&format!("acl grant {producer} --host 127.0.0.0/8"));
    assert_eq!(produce().code, Some(0));
    assert_eq!(secured.run_as("bob", consume, "").code, FAILED);
    secured.admin(&format!("acl grant {consumer}"));
    assert_eq!(secured.run_as("bob", consume, "").stdout, "r\n");

    let count = |args: &str| json_of(&secured, args).as_array().expect("a list").len();
    assert_eq!(count("acl list"), 8);
    assert_eq!(count("acl list --topic eu.orders"), 5);
    assert_eq!(count("acl list --group g1 --transactional-id x1"), 3);
    assert_eq!(count("acl list --user eve"), 0);
    assert_eq!(count(&format!("acl revoke {producer}")), 5);
    assert_eq!(produce().code, FAILED);
    secured.admin("acl grant --user bob --deny --operation All --cluster");
    assert_eq!(count("acl revoke --user bob --all"), 3);
    let denial = json!({
        "principal": "User:bob", "permission": "Deny", "operation": "All",
        "resourceType": "Cluster", "patternType": "Literal", "name": "kafka-cluster", "host": "*",
    });
    assert_eq!(json_of(&secured, "acl list"), json!([denial]));
    let again = secured.run_as("admin", &format!("acl revoke {consumer}"), "");
    assert_fails(&again, FAILED, "no ACL matches");
}

#[test]
fn explain_names_the_deciding_acl_or_a_command_that_adds_the_missing_one() {
    let secured = start_with_bob("explain");
    let explain = |more: &str| {
        let args = format!("acl explain --user bob --topic eu.orders {more}");
        secured.run_as("admin", &args, "")
    };

    let missing = explain("--producer");
    assert_eq!(missing.code, FAILED);
    assert!(missing.stdout.contains("super.users"), "{missing:?}");
    let mut lines = missing.stdout.lines();
    let grant = lines.find_map(|it| it.strip_prefix("  missing: thalweg "));
    secured.admin(grant.expect("a command"));
    assert_eq!(explain("--producer").code, Some(0));
    assert_eq!(
        secured.run_as("bob", "produce eu.orders", "r\n").code,
        Some(0)
    );

    secured.admin("acl grant --user * --deny --operation Write --topic-prefix eu --host 127.0.0.1");
    assert!(explain("--producer").stdout.contains("with --host"));
    let denied = explain("--operation Write --host 127.0.0.1");
    assert_eq!(denied.code, FAILED);
    assert!(
        denied
            .stdout
            .contains("by: Deny Write on Topic with prefix"),
        "{denied:?}"
    );
    assert_eq!(
        secured.run_as("bob", "produce eu.orders", "r\n").code,
        FAILED
    );
    let all = json_of(&secured, "acl explain --user bob --group g");
    assert_eq!(
        (&all[0]["allowed"], &all[0]["reason"]),
        (&json!(false), &json!("no_acl"))
    );
}

#[test]
fn a_command_that_lacks_an_acl_names_what_it_needs() {
    let secured = start_with_bob("denials");

    for (args, needs) in [
        ("produce eu.orders", "Write on the topic"),
        ("consume eu.orders --until-end", "Read on the topic"),
        ("topic create other", "Create on the topic"),
        ("topic describe eu.orders", "Describe on the topic"),
        ("topic alter eu.orders --partitions 2", "Alter and"),
        ("topic delete eu.orders", "Delete on the topic"),
        ("config describe --topic eu.orders", "DescribeConfigs"),
        (
            "config set --topic eu.orders retention.ms=1",
            "AlterConfigs",
        ),
        ("group describe g", "Describe on the group"),
        ("group delete g", "Delete on the group"),
        ("transaction abort x", "Write on the transactional id"),
        ("cluster status --check", "Describe on the cluster"),
        ("user list", "Describe on the cluster"),
        ("user add eve --generate-password", "Alter on the cluster"),
        ("acl list", "Describe on the cluster"),
        ("acl grant --user bob --producer --topic *", "Alter on the"),
        ("acl revoke --user bob --all", "Alter on the cluster"),
    ] {
        let denied = secured.run_as("bob", args, "r\n");

        let expected = format!("bob lacks an ACL, or one denies it: this command needs {needs}");
        assert_fails(&denied, FAILED, &expected);
    }
    // For this command, 1 would mean that replicas differ.
    let verified = secured.run_as("bob", "cluster verify --topic eu.orders", "");
    assert_fails(&verified, USAGE, "this command needs Read and");
}

#[test]
fn verify_of_all_topics_fails_for_a_user_from_whom_some_may_be_hidden() {
    let secured = start_with_bob("verify-hidden");
    let verify = |flags: &str| secured.run_as("bob", &format!("cluster verify{flags}"), "");
    assert_fails(&verify(""), USAGE, "some topics may be hidden");

    secured.admin("acl grant --user bob --operation All --topic-prefix eu.");
    assert_fails(&verify(""), USAGE, "some topics may be hidden");
    assert_eq!(verify(" --topic eu.orders").code, Some(0));

    secured.admin("acl grant --user bob --operation All --topic *");
    assert_eq!(verify("").code, Some(0));

    secured.admin("acl grant --deny --user bob --operation All --topic eu.orders");
    assert_fails(&verify(""), USAGE, "some topics may be hidden");
}

#[test]
fn no_command_judges_the_cluster_for_a_user_from_whom_topics_may_be_hidden() {
    let secured = start_with_bob("status-hidden");
    let run = |args: &str| secured.run_as("bob", args, "");
    let assert_all_fail = || {
        for args in ["cluster status --check", "cluster status --wait 1h"] {
            assert_fails(&run(args), FAILED, "some topics may be hidden");
        }
        for args in [
            "cluster remove-node 1 --keep",
            "cluster demote 1",
            "cluster elect",
        ] {
            assert_fails(&run(args), USAGE, "some topics may be hidden");
        }
        let shown = run("cluster status");
        assert_eq!(shown.code, Some(0));
        assert!(format!("{shown:?}").contains("unknown whether a node may stop"));
    };

    secured.admin("acl grant --user bob --operation All --cluster");
    assert_all_fail();

    secured.admin("acl grant --user bob --operation All --topic *");
    assert_eq!(run("cluster status --check").code, Some(0));

    secured.admin("acl grant --deny --user bob --operation All --topic eu.orders");
    assert_all_fail();
}

#[test]
fn no_command_prints_the_control_characters_of_a_group_id() {
    let scratch = Scratch::new("control-characters");
    let (_broker, address) = start(&scratch);
    let group = "a\x1b[2J\nforged\u{9b}";
    run_ok(&address, "topic create t", "");
    let reset = format!("group reset-offsets {group} --topic t --to-earliest --execute");
    run_ok(&address, &reset, "");

    for args in [
        "group list".to_owned(),
        "group list --output json".to_owned(),
        format!("group describe {group}"),
        format!("group delete {group}"),
    ] {
        let printed = run_ok(&address, &args, "");

        assert!(printed.contains("[2J\\nforged"), "{args:?}: {printed:?}");
        assert!(!printed.contains(['\x1b', '\u{9b}']), "{printed:?}");
    }
}

#[test]
fn acls_on_a_broker_without_an_authorizer_are_refused_with_the_setting() {
    let scratch = Scratch::new("no-authorizer");
    let (_broker, address) = start(&scratch);

    assert_fails(
        &run(&address, "acl list", ""),
        FAILED,
        "authorizer.class.name=",
    );
}
