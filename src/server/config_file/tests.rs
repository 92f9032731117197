use super::*;

fn pairs(entries: Result<Vec<Entry>, ConfigFileError>) -> Vec<(String, String, usize)> {
    let entries = entries.expect("it can be read").into_iter();
    let pairs = entries.map(|entry| (entry.key, entry.value, entry.at.line));
    pairs.collect()
}

fn triple(key: &str, value: &str, line: usize) -> (String, String, usize) {
    (key.to_owned(), value.to_owned(), line)
}

#[test]
fn properties_are_read_as_java_reads_them() {
    let text = "# a comment\n! another\n\nlog.dirs = /a,\\\n    /b\nnum.partitions:3\n\
                  listeners PLAINTEXT://:9092\nodd\\=key=a\\tb\\u0041\nempty=\r\nalone\n";

    let expected = [
        triple("log.dirs", "/a,/b", 4),
        triple("num.partitions", "3", 6),
        triple("listeners", "PLAINTEXT://:9092", 7),
        triple("odd=key", "a\tbA", 8),
        triple("empty", "", 9),
        triple("alone", "", 10),
    ];
    assert_eq!(pairs(parse_properties(text)), expected);
}

#[test]
fn toml_is_read_with_tables_joined_and_lists_as_kafka_writes_them() {
    let text = "num-partitions = 3\nauto-create-topics = false\n\n[log]\n\
                retention.ms = 1_000\ndirs = [\"/a\", \"/b\"]\n\
                cleaner.min.cleanable.ratio = 0.25\n";

    let expected = [
        triple("num-partitions", "3", 1),
        triple("auto-create-topics", "false", 2),
        triple("log.retention.ms", "1000", 5),
        triple("log.dirs", "/a,/b", 6),
        triple("log.cleaner.min.cleanable.ratio", "0.25", 7),
    ];
    assert_eq!(pairs(toml_file::parse(text)), expected);
}

#[test]
fn invalid_toml_is_reported_with_line_and_column() {
    let error = |text| toml_file::parse(text).expect_err(text).at;

    assert_eq!(
        error("cores = 2\n\nlisten = oops\n"),
        Position {
            line: 3,
            column: 10
        }
    );
    assert_eq!(error("cores = 1\ncores = 2\n").line, 2);
    assert_eq!(
        error("a = 1\nwhen = 1979-05-27\n"),
        Position { line: 2, column: 8 }
    );
}

fn refusal(entries: Result<Vec<Entry>, ConfigFileError>) -> (usize, String) {
    let applied =
        entries.and_then(|entries| apply(&entries, KeyPolicy::Toml, &mut BrokerConfig::default()));
    let error = applied.expect_err("a mistake");
    (error.at.line, error.message)
}

#[test]
fn an_unknown_or_impossible_key_names_line_key_and_the_nearest_known_one() {
    let unknown = refusal(parse_properties("\nnum.partition=3\n"));
    let impossible = refusal(parse_properties("log.retention.ms=0\n"));
    let out_of_bounds = refusal(toml_file::parse("cores = 2\nnum-partitions = 0\n"));
    let twice = refusal(parse_properties("num.partitions=3\nnum-partitions=4\n"));

    assert_eq!(unknown.0, 2);
    assert!(
        unknown
            .1
            .contains("'num.partition'; did you mean 'num.partitions'?"),
        "{unknown:?}"
    );
    assert!(
        impossible
            .1
            .contains("log.retention.ms='0' is not possible"),
        "{impossible:?}"
    );
    assert_eq!(out_of_bounds.0, 2);
    assert!(
        out_of_bounds
            .1
            .contains("num.partitions: it must be a whole number from 1"),
        "{out_of_bounds:?}"
    );
    assert!(twice.1.contains("line 1 too"), "{twice:?}");
}

#[test]
fn a_kafka_key_without_effect_is_accepted_with_one_warning() {
    let text =
        "num.io.threads=16\nzookeeper.connect=x\nssl.protocol=TLSv1.3\nnum.network.threads=3";
    let entries = parse_properties(text).expect("it can be read");

    let mut config = BrokerConfig::default();
    let notes = apply(&entries, KeyPolicy::Strict, &mut config).expect("it is accepted");

    let lines: Vec<usize> = notes.iter().map(|(at, _)| at.line).collect();
    // A key set to its default causes no warning.
    assert_eq!(lines, [1, 2, 3]);
    assert!(
        notes[0].1.starts_with("num.io.threads has no effect"),
        "{notes:?}"
    );
    assert!(
        notes[2]
            .1
            .starts_with("ssl.protocol has no effect on this broker"),
        "{notes:?}"
    );
}

#[test]
fn no_note_or_error_quotes_a_secret() {
    for text in [
        &b"ssl.key.password=hunter2\xe9"[..],
        b"ssl.key.pasword=hunter2\xe9",
        b"ssl.key.password=\\uhunter2",
        b"ssl.key.password=${hunter2}",
        b"ssl.key.password=${env:hunter2${env:A}\nconfig.providers=env\n\
          config.providers.env.class=EnvVarConfigProvider",
        b"zookeeper.ssl.keystore.password=${a:hunter2}",
        b"ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nhunter2\nhunter2\n",
    ] {
        let shown = read_properties(text).and_then(|(entries, notes)| {
            let more = apply(&entries, KeyPolicy::Kafkas, &mut BrokerConfig::default())?;
            Ok([notes, more].concat())
        });

        let shown = format!("{shown:?}");
        assert!(
            shown.contains("line: ") && !shown.contains("hunt"),
            "{shown}"
        );
    }
}

/// Applies a properties text. Returns the config, and the warnings with their line numbers.
fn applied(text: &str) -> (BrokerConfig, Vec<(usize, String)>) {
    let mut config = BrokerConfig::default();
    let entries = parse_properties(text).expect(text);
    let notes = apply(&entries, KeyPolicy::Kafkas, &mut config).expect(text);
    let notes = notes.into_iter().map(|(at, message)| (at.line, message));
    (config, notes.collect())
}

#[test]
fn keys_that_kafka_ignores_are_ignored_with_one_notice_that_lists_them_all() {
    let text = "\\n\nport=9093\nnum.partitions=3\nnum.partition=4\nconfluent.support.x=1\n";

    let (config, notes) = applied(text);

    assert_eq!(config.number("num.partitions"), Some(3));
    let [(line, message)] = &notes[..] else {
        panic!("{notes:?}")
    };
    assert_eq!(*line, 1);
    let expected = "ignored, as in Kafka: unknown keys: '\\n' in line 1, 'port' in line 2 (is it \
                    'listeners'?), 'num.partition' in line 4 (is it 'num.partitions'?), \
                    'confluent.support.x' in line 5";
    assert_eq!(message, expected);
    let strict = parse_properties(text).expect("properties");
    let refused = apply(&strict, KeyPolicy::Strict, &mut BrokerConfig::default());
    let refused = refused.expect_err("strict");
    assert!(expected.ends_with(&refused.message), "{refused:?}");
}

#[test]
fn a_setting_that_protects_is_refused_rather_than_dropped() {
    for (setting, remedy) in [
        ("log.retention.hour=-1", "write 'log.retention.hours'"),
        ("authorizer.class.nam=a.B", "write 'authorizer.class.name'"),
        (
            "listener.name.a.ssl.client.aut=required",
            ".ssl.client.auth'",
        ),
        ("log.cleaner.enable=false", "min.compaction.lag.ms"),
        ("log.cleaner.threads=0", "min.compaction.lag.ms"),
        ("create.topic.policy.class.name=a.B", "ACLs"),
        ("alter.config.policy.class.name=a.B", "ACLs"),
        ("client.quota.callback.class=a.B", "kafka-configs"),
        ("connection.failed.authentication.delay.ms=5000", "100 ms"),
    ] {
        let entries = parse_properties(&format!("plugin.key=1\n{setting}")).expect(setting);

        let refusal = apply(&entries, KeyPolicy::Kafkas, &mut BrokerConfig::default());

        let refusal = refusal.expect_err(setting);
        assert_eq!(refusal.at.line, 2, "{refusal:?}");
        assert!(refusal.message.contains(remedy), "{refusal:?}");
    }
}

#[test]
fn the_same_keys_start_a_broker_if_they_protect_nothing_or_the_right_key_is_set() {
    applied(
        "log.cleaner.enable=true\ncreate.topic.policy.class.name=\n\
         connection.failed.authentication.delay.ms=100\n\
         log.retention.hour=-1\nlog.retention.hours=5",
    );
}

#[test]
fn kafka_3s_limit_on_timestamps_sets_those_of_its_successors_that_are_not_set() {
    let limits = |text: String| TIMESTAMP_LIMITS.map(|key| applied(&text).0.number(key));
    let [after, _] = TIMESTAMP_LIMITS;

    let limited = limits(format!("{after}=7\n{TIMESTAMP_DIFFERENCE}=5"));
    let unlimited = limits(format!("{TIMESTAMP_DIFFERENCE}={}", i64::MAX));

    assert_eq!(limited, [Some(7), Some(5)]);
    assert_eq!(unlimited, [Some(3_600_000), Some(i64::MAX)]);
}

#[test]
fn the_list_of_unknown_keys_is_truncated() {
    let line = "\u{a0}all_work_and_no_play_makes_a_dull_configuration_which_is_a_pity\n";
    let text: String = (0..200).map(|count| format!("{count}{line}")).collect();

    let (_, notes) = applied(&text);

    let message = &notes[0].1;
    assert!(
        message.ends_with("...' in line 100, and 100 more"),
        "{message}"
    );
    assert!(message.contains("'0\\u{a0}all_work"), "{message}");
    assert!(message.len() < 10_000);
}

#[test]
fn only_the_last_value_of_a_duplicate_key_is_validated_and_used() {
    let (config, notes) = applied(
        "num.partitions=many\nlog.dirs=/a\nnum-partitions=5\nnum.partitions=6\nlog.dirs=/b\n",
    );

    assert_eq!(config.number("num.partitions"), Some(6));
    assert_eq!(config.given("log.dirs"), Some("/b"));
    let twice =
        |key: &str, line| format!("{key} is set in line {line} too; the last value is used");
    let expected = [(4, twice("num.partitions", 3)), (5, twice("log.dirs", 2))];
    assert_eq!(notes, expected);
}

#[test]
fn all_line_endings_and_surrogate_pairs_are_accepted() {
    let check = |text: &str, expected: &[(&str, &str, usize)]| {
        let expected = expected
            .iter()
            .map(|(key, value, line)| triple(key, value, *line));
        assert_eq!(
            pairs(parse_properties(text)),
            expected.collect::<Vec<_>>(),
            "{text:?}"
        );
    };

    check(
        "# Kafka\ra=1\r\rb=\\\r  2\r",
        &[("a", "1", 2), ("b", "2", 4)],
    );
    check(
        "# Kafka\r\na=1\r\nb=\\\r\n  2\r\n",
        &[("a", "1", 2), ("b", "2", 3)],
    );
    check("a=\\uD83D\\uDE00\\u0041", &[("a", "\u{1f600}A", 1)]);
    check("\\\n\n# a comment\na=1\n", &[("a", "1", 4)]);
    for (text, message) in [
        ("cores=\\u12", "'\\u12' is not"),
        ("cores=\\u+123", "'\\u+123' is not"),
        ("cores=\\uD83D", "'\\uD83D' is half"),
        ("cores=\\uD83D\\u0041", "'\\uD83D' is half"),
    ] {
        let refusal = parse_properties(text).expect_err(text);
        assert!(refusal.message.starts_with(message), "{refusal:?}");
    }
}

#[test]
fn invalid_utf_8_causes_a_warning_in_a_value_but_not_in_a_comment() {
    let (entries, notes) =
        read_properties(b"# Gr\xfc\xdfe\na=1\nlog.dirs=/donn\xe9es\n").expect("Latin-1");

    assert_eq!(entries[1].value, "/données");
    let [(at, message)] = &notes[..] else {
        panic!("{notes:?}")
    };
    assert_eq!(at.line, 3);
    assert!(message.ends_with("log.dirs=/données"), "{message}");
}

#[test]
fn an_invalid_value_is_rejected_with_a_hint() {
    for (text, message) in [
        (
            "log.retention.hours=168  # 7 days \n",
            "; a comment must have a line of its own",
        ),
        (
            "log.retention.hours=\n",
            "; it is empty: leave the key out for the default",
        ),
        ("log.retention.hours=90m\n", "from -1 to 2147483647"),
    ] {
        let entries = parse_properties(text).expect("properties");
        let refusal = apply(&entries, KeyPolicy::Kafkas, &mut BrokerConfig::default());
        let refusal = refusal.expect_err("no number").message;
        assert!(refusal.ends_with(message), "{refusal}");
    }
}

#[test]
fn an_overflowing_toml_number_is_reported_as_too_large() {
    let (line, message) = refusal(toml_file::parse("a = 1\nb = 9223372036854775808\n"));

    assert_eq!(line, 2);
    assert!(message.contains("too large"), "{message}");
}

#[test]
fn byte_counts_take_units_and_other_values_stay_as_they_are() {
    let mut config = BrokerConfig::default();

    let refusal = set(&mut config, "log.retention.bytes", "1Gb").expect_err("bits");
    assert_eq!(
        refusal,
        "log.retention.bytes: unknown unit 'Gb'; use KiB, MiB, GiB or TiB, or kB, MB, GB or TB"
    );
    set(&mut config, "cache-bytes", "512MiB").expect("a count");
    set(&mut config, "log.dirs", "9k").expect("a name");

    assert_eq!(config.number("cache.bytes"), Some(512 << 20));
    assert_eq!(config.given("log.dirs"), Some("9k"));
}

#[test]
fn an_invisible_character_in_toml_is_named_only_if_it_is_the_cause() {
    let no_break = "a no-break space (U+00A0)";
    for (text, line, column, expected) in [
        ("cores\u{a0}= 1", 1, 6, no_break),
        ("# a\u{a0}b\ncores =\u{a0}1\n", 2, 8, no_break),
        ("cores\u{a0}=\u{a0}1\nshards\u{a0}=\u{a0}1", 1, 6, no_break),
        ("a = \"\u{a0}\"\u{a0}\n", 1, 8, no_break),
        ("a = 1\r\n\u{a0}\r\n", 2, 1, no_break),
        ("co\u{200b}res = 1", 1, 3, "an invisible character (U+200B)"),
        ("a = b # c\u{a0}d", 1, 5, "must be quoted"),
    ] {
        let error = toml_file::parse(text).expect_err(text);

        assert!(error.message.contains(expected), "{text:?}: {error:?}");
        assert_eq!(error.at, Position { line, column }, "{text:?}");
    }
}

#[test]
fn every_key_for_a_size_or_a_byte_rate_takes_units_and_no_other_does() {
    use crate::values::byte_count::parse_setting;
    use thalweg_log::TOPIC_CONFIGS;

    // These count members, threads and connections. Any other size or rate must be in bytes.
    let is_count = |name: &str| {
        name.starts_with("group.") && name.ends_with(".max.size")
            || name.ends_with(".thread.pool.size")
            || name == "max.connection.creation.rate"
    };
    let names = BrokerKey::all()
        .map(|it| it.name)
        .chain(thalweg_admin::SecurityKey::all());
    for name in names.chain(TOPIC_CONFIGS.iter().map(|it| it.name)) {
        let is_rate = name.ends_with(".rate") || name.ends_with(".per.second");
        let is_size = name.contains("bytes") || name.ends_with(".size");
        let has_bytes = (is_rate || is_size) && !is_count(name);
        for (value, is_taken) in [("128MiB", has_bytes), ("128 MiB/s", has_bytes && is_rate)] {
            let of_flag = parse_setting(&format!("{name}={value}"));
            assert_eq!(
                of_flag.is_ok_and(|it| it.1 == "134217728"),
                is_taken,
                "{name}={value}"
            );

            if let Some(key) = BrokerKey::find(name).filter(|_| is_taken) {
                // A key may refuse this amount, but then in both spellings alike.
                let of_file = |value: &str| {
                    let mut config = BrokerConfig::default();
                    let entries = toml_file::parse(&format!("{} = '{value}'", key.toml_name()));
                    let applied = apply(&entries.expect(name), KeyPolicy::Toml, &mut config);
                    applied.map(|_| config.given(name).map(str::to_owned))
                };
                assert_eq!(of_file(value), of_file("134217728"), "{name}");
            }
        }
    }
}
