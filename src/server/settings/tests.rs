//! Tests of `Settings`.

mod published;

use thalweg_cluster::MIN_ISR_KEY;

use super::flags::tests::options;
use super::*;

fn resolved(overrides: &[(&str, &str)]) -> Result<Settings, Failure> {
    resolved_with(&[], overrides)
}

fn resolved_with(flags: &[&str], overrides: &[(&str, &str)]) -> Result<Settings, Failure> {
    Settings::resolve(&options(flags, overrides))
}

#[test]
fn dev_mode_disables_the_initial_rebalance_delay_unless_overridden() {
    let delay = "group.initial.rebalance.delay.ms";
    let check = |flags: &[&str], overrides: &[(&str, &str)]| {
        let settings = resolved_with(flags, overrides).expect("settings");
        (settings.broker.number(delay), settings.allow_buffered)
    };

    assert_eq!(check(&[], &[]), (Some(3_000), false));
    assert_eq!(check(&["--dev"], &[]), (Some(0), true));
    assert_eq!(check(&["--dev"], &[(delay, "50")]), (Some(50), true));
}

#[test]
fn three_nodes_default_to_three_replicas_and_a_min_isr_of_two() {
    let check = |count: u16, more: &[(&str, &str)]| {
        let list: Vec<String> = (1..=count)
            .map(|it| format!("{it}@localhost:{it}"))
            .collect();
        let list = list.join(",");
        let voters = [("controller.quorum.voters", &*list), ("node.id", "1")];
        let settings = resolved(&[&voters, more].concat()).expect("settings");
        let number = |name| settings.broker.number(name).unwrap_or(1);
        (
            number("default.replication.factor"),
            number(MIN_ISR_KEY),
            settings.notes.len(),
        )
    };

    assert_eq!(check(1, &[]), (1, 1, 0));
    assert_eq!(check(1, &[("default.replication.factor", "3")]), (3, 1, 1));
    assert_eq!(check(2, &[]), (2, 1, 0));
    assert_eq!(check(3, &[]), (3, 2, 0));
    assert_eq!(check(3, &[(MIN_ISR_KEY, "1")]), (3, 1, 0));
    let peers = "localhost:1,localhost:2,localhost:3";
    let flags = ["--node-id", "1", "--peers", peers];
    assert!(resolved_with(&flags, &[("listener.layout", "core")]).is_ok());
    assert!(resolved_with(&flags, &[("listener.layout", "ports")]).is_err());
}

#[test]
fn a_port_for_each_shard_is_refused_in_a_cluster_with_the_reason() {
    let alone = ["--listener-layout", "ports", "--node-id", "1"];
    let in_cluster = [&alone[..], &["--peers", "localhost:1,localhost:2"]].concat();

    let failure = resolved_with(&in_cluster, &[]).expect_err("a refusal");

    let reason = "--peers: listener.layout is 'ports', which requires a standalone node";
    assert_eq!(failure.message, reason);
    assert!(resolved_with(&alone, &[]).is_ok_and(|it| it.layout == Layout::Ports));
}

#[test]
fn kafka_quorum_voters_form_a_cluster_or_are_rejected() {
    let local = "1@localhost:9093,2@localhost:9094";
    let remote = "1@one:9093,2@two:9093";
    let check = |voters, more: &[(&str, &str)]| {
        let voters = [("controller.quorum.voters", voters), ("node.id", "2")];
        let settings = resolved(&[&voters, more].concat());
        settings.map(|settings| (settings.peers.is_some(), settings.notes.len()))
    };

    assert_eq!(check(local, &[]).ok(), Some((true, 0)));
    assert_eq!(check("2@localhost:9093", &[]).ok(), Some((false, 0)));
    // Accepting this would make each node form a separate cluster.
    let refused = check(remote, &[]).expect_err("there is no secret");
    assert!(refused.message.contains("peer.secret.file"), "{refused:?}");
    assert!(check("1@one:9093,3@two:9093", &[]).is_err());
    assert!(check(remote, &[("peer.secret.file", "/no/such")]).is_err());
    let flags = ["--node-id", "2", "--peers", remote];
    assert!(resolved_with(&flags, &[]).is_err());
}

#[test]
fn quorum_bootstrap_servers_form_a_cluster_or_report_what_is_missing() {
    let check = |servers: &str, node: &str| {
        let settings = resolved(&[
            ("controller.quorum.bootstrap.servers", servers),
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9094"),
            ("controller.listener.names", "CONTROLLER"),
            ("node.id", node),
        ]);
        let peers = settings.map(|settings| settings.peers.map_or(1, |list| list.count()));
        peers.map_err(|failure| (failure.code, failure.message))
    };

    assert_eq!(
        check("localhost:9093,localhost:9094,localhost:9095", "2"),
        Ok(3)
    );
    assert_eq!(check("localhost:9094", "1"), Ok(1));
    let (code, message) = check("localhost:9093", "2").expect_err("it leaves this node out");
    assert_eq!(code, 78);
    assert!(message.contains("name all nodes in it"), "{message}");
    // All listeners are PLAINTEXT, so no secret is needed.
    assert_eq!(check("localhost:9094,192.0.2.1:9094", "1"), Ok(2));
}

#[test]
fn invalid_settings_are_rejected_with_a_hint() {
    let error = |overrides: &[(&str, &str)]| resolved(overrides).expect_err("a refusal").message;

    assert!(error(&[("node.id", "3"), ("broker.id", "4")]).contains("must be equal"));
    assert!(error(&[("broker.id", "65536")]).contains("from 0 to"));
    assert!(error(&[("group.min.session.timeout.ms", "2000000")]).contains("must not be"));
    assert!(error(&[("log.dirs", " , ")]).contains("no directory"));
    assert!(error(&[("log.dirs", "/a, /b,/a")]).contains("names /a twice"));
    assert!(error(&[("log.dirs", "$HOME/a")]).contains("not expanded"));
    assert!(error(&[("no.such.key", "1")]).contains("unknown key 'no.such.key'"));
    assert!(error(&[("log.dirz", "1")]).contains("did you mean"));
}

#[test]
fn an_invalid_address_or_directory_is_reported_with_its_file_position() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = scratch.path().join("server.properties");
    let flags = ["--config", file.to_str().expect("a name")];
    for (text, expected) in [
        ("\nlisteners=nowhere\n", "HOST:PORT"),
        ("\nlog.dirs=,\n", "no directory"),
        ("\nmetrics=9644\n", "HOST:PORT"),
    ] {
        std::fs::write(&file, text).expect("a file");

        let failure = resolved_with(&flags, &[]).expect_err(text);

        assert_eq!(failure.code, 78, "{}", failure.message);
        assert!(
            failure.message.contains(".properties:2:1: "),
            "{}",
            failure.message
        );
        assert!(failure.message.contains(expected), "{}", failure.message);
    }
    std::fs::write(&file, "listeners=nowhere\n").expect("a file");
    let flag = [flags[0], flags[1], "--listen", "alsonowhere"];
    let failure = resolved_with(&flag, &[]).expect_err("a wrong flag");
    assert!(
        !failure.message.contains(".properties"),
        "{}",
        failure.message
    );
}

#[test]
fn directories_come_from_log_dirs_before_log_dir() {
    let check = |overrides: &[(&str, &str)]| resolved(overrides).expect("some").directories;

    assert_eq!(check(&[]), [PathBuf::from("./thalweg-data")]);
    assert_eq!(check(&[("log.dir", "/a")]), [PathBuf::from("/a")]);
    let both = [("log.dir", "/a"), ("log.dirs", "/b, /c")];
    assert_eq!(check(&both), [PathBuf::from("/b"), PathBuf::from("/c")]);
    let home = std::env::home_dir().expect("every user has one");
    assert_eq!(
        check(&[("log.dirs", "/b, ~/c")]),
        [PathBuf::from("/b"), home.join("c")]
    );
}
