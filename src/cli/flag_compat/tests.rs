use super::*;

fn typed(args: &str) -> Result<String, String> {
    let args = std::iter::once("thalweg").chain(args.split(' '));
    match read(args.map(OsString::from).collect()) {
        Ok(arguments) => Ok(format!("{:?}", arguments.command)),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn top_names_its_own_flag_for_a_broker_address_and_topic_does_not() {
    for args in [
        "top --bootstrap-server a:1",
        "--bootstrap-server a:1 top",
        "top -b a:1",
    ] {
        let error = typed(args).unwrap_err();
        assert!(error.contains("use '--console URL' instead"), "{error}");
    }
    let error = typed("topic list -b a:1").unwrap_err();
    assert!(error.contains("use '--bootstrap-server HOST"), "{error}");
}

#[test]
fn no_flag_is_moved_into_the_command_of_run() {
    for args in [
        "run --bootstrap-server a:1 -- echo hi",
        "run --command-config file echo hi",
        "--bootstrap-server a:1 run echo hi",
        "run --group billing -- echo hi",
        "run -t orders -- echo hi",
        "run --list -- echo hi",
    ] {
        let error = typed(args).expect_err(args);
        assert!(error.contains("unexpected argument"), "{args}: {error}");
    }
}

#[test]
fn the_tips_for_run_name_only_its_own_flags() {
    let error = typed("run -b a:1 -- pytest -X -t").unwrap_err();
    assert!(error.contains("use '--port PORT' instead"), "{error}");
    assert_eq!(error.matches("tip:").count(), 1, "{error}");
    let error = typed("run --password x -- pytest").unwrap_err();
    assert!(!error.contains("--command-config"), "{error}");
}

#[test]
fn a_topic_or_group_may_be_given_by_flag_as_in_the_kafka_tools() {
    for (theirs, ours) in [
        (
            "consume --topic orders --from-beginning",
            "consume orders --from-beginning",
        ),
        ("produce --topic=orders", "produce orders"),
        ("produce -t orders --acks 1", "produce orders --acks 1"),
        (
            "topic create --partitions 3 --topic orders",
            "topic create --partitions 3 orders",
        ),
        ("topic describe --topic orders", "topic describe orders"),
        ("group describe --group billing", "group describe billing"),
        ("group --describe --group billing", "group describe billing"),
        ("group --delete --group billing", "group delete billing"),
        ("topic --delete --topic orders", "topic delete orders"),
        (
            "topic --bootstrap-server a:1 --create --topic orders --partitions 3",
            "topic create orders --partitions 3 --bootstrap-server a:1",
        ),
        (
            "group reset-offsets --group billing --topic orders --to-earliest",
            "group reset-offsets billing --topic orders --to-earliest",
        ),
        (
            "--bootstrap-server a:1 topic list",
            "topic list --bootstrap-server a:1",
        ),
        (
            "topic --bootstrap-server=a:1 list",
            "topic list --bootstrap-server a:1",
        ),
        (
            "--bootstrap-server a:1 consume --topic orders",
            "consume orders --bootstrap-server a:1",
        ),
    ] {
        let ours = typed(ours).expect("our own form");
        assert_eq!(typed(theirs), Ok(ours), "{theirs}");
    }
}

#[test]
fn a_flag_of_other_tools_is_rejected_with_its_equivalent() {
    for (args, tip) in [
        ("serve --broker-id 2", "--node-id N"),
        ("serve --port 9093", "--listen HOST:PORT"),
        (
            "serve config/server.properties",
            "--config config/server.properties",
        ),
        ("topic list --port 9093", "--bootstrap-server HOST:PORT"),
        (
            "consume orders -b localhost:9092",
            "--bootstrap-server HOST:PORT",
        ),
        ("consume orders -o beginning", "--from-beginning"),
        (
            "consume orders -X isolation.level=read_committed",
            "--isolation-level",
        ),
        (
            "consume orders -s avro -r http://a",
            "--schema-registry URL",
        ),
        (
            "consume orders --property schema.registry.url=http://a",
            "--schema-registry URL",
        ),
        ("consume orders --property print.key=true", "--format json"),
        (
            "produce orders --property parse.key=true",
            "--key-separator S",
        ),
        (
            "config --alter --entity-type topics",
            "config set KEY=VALUE",
        ),
    ] {
        let refusal = typed(args).expect_err(args);
        assert!(
            refusal.contains("tip: ") && refusal.contains(tip),
            "{args}: {refusal}"
        );
    }
}

#[test]
fn a_flag_that_no_rewrite_can_fix_is_rejected() {
    for args in [
        "serve --bootstrap-server a:1",
        "topic list --topic a",
        // Must not create a topic named `list`.
        "topic create --list",
        // Must not delete a topic that has the name of a group, or the reverse.
        "topic delete orders --group billing",
        "topic --delete --group=billing",
        "group --delete --group billing --topic orders",
        "group delete -t orders",
        "--bootstrap-server",
    ] {
        let refusal = typed(args).expect_err(args);
        assert!(refusal.starts_with("error: "), "{args}: {refusal}");
    }
}

#[test]
fn every_command_of_rpk_gets_its_equivalent_as_the_only_tip() {
    for (commands, ours) in command_hints::RPK_COMMANDS {
        for theirs in *commands {
            for args in [
                (*theirs).to_owned(),
                format!("--bootstrap-server a:1 {theirs} x -p 3"),
            ] {
                let error = typed(&args).expect_err(&args);

                assert!(error.contains(&format!("use '{ours}'")), "{args}: {error}");
                assert_eq!(error.matches("tip:").count(), 1, "{error}");
            }
        }
    }
}

#[test]
fn flags_of_rpk_get_their_equivalents_and_values_are_not_repeated() {
    for (args, tip) in [
        ("topic create y -p 3 -r 3", "'--partitions N' instead\n"),
        (
            "topic create y -p3 -r 3",
            "'--replication-factor R' instead of '-r'",
        ),
        ("topic create y --replicas=3", "'--replication-factor R'"),
        ("-X brokers=a:1 topic list", "'--bootstrap-server HOST"),
        ("consume y -Xbrokers=a:1", "'--bootstrap-server HOST"),
        (
            "consume y -X brokers=a:1 -X pass=s3cret",
            "'--command-config",
        ),
        ("top -X brokers=a:1", "'--console URL'"),
        ("consume y -n 5", "'--max-messages N'"),
        ("group reset-offsets g --to start", "'--to-earliest"),
    ] {
        let error = typed(args).expect_err(args);

        assert!(error.contains(tip), "{args}: {error}");
        assert!(
            !error.contains("s3cret") && !error.contains("'-- "),
            "{error}"
        );
    }
}

#[test]
fn a_destructive_command_is_suggested_only_for_a_typo_of_it() {
    let suggests = |args, name| typed(args).expect_err(args).contains(name);

    assert!(!suggests("cluster health", "'elect'"));
    assert!(!suggests("cluster healt", "'elect'"));
    assert!(!suggests("topic select", "'delete'"));
    assert!(suggests("topic delte", "'delete'"));
    assert!(suggests("cluster sattus", "'status'"));
}

#[test]
fn hints_name_only_commands_and_flags_that_exist() {
    fn has_flag(command: &clap::Command, flag: &str) -> bool {
        command
            .get_arguments()
            .any(|it| it.get_long() == Some(flag))
            || command.get_subcommands().any(|it| has_flag(it, flag))
    }
    let mut root = command_line::definition();
    root.build();
    let of_commands = command_hints::RPK_COMMANDS.iter().map(|it| ("", it.1));
    let hints = EQUIVALENTS.iter().map(|it| (it.0, it.2)).chain(of_commands);

    for (used, hint) in hints.filter(|it| !it.1.starts_with("kafka-")) {
        let line = if hint.starts_with('-') { used } else { hint };
        let usage = format!("Usage: thalweg {}", line.trim_start_matches("thalweg "));
        let names = command_of(&usage).into_iter();
        let command = names.fold(&root, |it, name| it.find_subcommand(name).expect(hint));
        for flag in hint
            .split([' ', ','])
            .filter_map(|it| it.strip_prefix("--"))
        {
            assert!(has_flag(command, flag), "{used}: {hint}");
        }
    }
}
