//! Tests how flags, workload files and presets combine into a plan.

use thalweg_load::{Length, Plan};

use super::*;

#[test]
fn a_workload_file_accepts_flag_names_and_rejects_unknown_keys() {
    let settings: Settings = toml::from_str("workload = \"both\"\nbatch-bytes = \"64k\"").unwrap();

    assert_eq!(
        (settings.workload, settings.batch_bytes),
        (Some(Kind::Both), Some(65_536))
    );
    assert!(toml::from_str::<Settings>("partition = 3").is_err());
}

#[test]
fn replicated_topics_are_written_with_acks_all_unless_a_flag_says_otherwise() {
    let plan = |acks| {
        let flags = Settings {
            replicas: Some(3),
            acks,
            ..Settings::default()
        };
        let preset = crate::workload::presets::Preset::named("two-million").unwrap();
        let merged = flags.or(preset.settings(false));
        merged.plan(([127, 0, 0, 1], 9092).into(), "t")
    };

    let summary = |it: &Plan| (it.replicas, it.acks, it.idempotent);
    assert_eq!(summary(&plan(None)), (3, -1, true));
    assert_eq!(summary(&plan(Some(1))), (3, 1, false));
    let min_isr = ("min.insync.replicas".to_string(), "2".to_string());
    assert!(plan(None).default_configs.contains(&min_isr));
}

#[test]
fn the_clusters_factor_replaces_a_presets_acks_but_not_those_of_a_flag_or_file() {
    let acks = |file: &str, replicas| {
        let preset = crate::workload::presets::Preset::named("two-million").unwrap();
        let file: Settings = toml::from_str(file).unwrap();
        let merged = Settings::default().or(file).or(preset.settings(false));
        let merged = merged.with_replicas(replicas);
        merged.plan(([127, 0, 0, 1], 9092).into(), "t").acks
    };

    assert_eq!((acks("", 1), acks("", 3)), (1, -1));
    assert_eq!((acks("acks = 'all'", 1), acks("acks = 1", 3)), (-1, 1));
}

#[test]
fn the_records_flag_overrides_a_presets_seconds() {
    let flag = Settings {
        records: Some(5),
        ..Settings::default()
    };
    let preset = Settings {
        seconds: Some(10.0),
        ..Settings::default()
    };

    let plan = flag.or(preset).plan(([127, 0, 0, 1], 9092).into(), "t");

    assert_eq!(plan.length, Length::Records(5));
}

#[test]
fn a_flag_overrides_a_conflicting_preset_setting() {
    let preset = |name| {
        crate::workload::presets::Preset::named(name)
            .unwrap()
            .settings(false)
    };
    let load = Settings {
        load: Some(0.5),
        ..Settings::default()
    };
    let groups = Settings {
        groups: Some(2),
        ..Settings::default()
    };

    let load = load.or(preset("open-50k"));
    let groups = groups.or(preset("linkedin-peak"));

    assert_eq!((load.load, load.rate), (Some(0.5), None));
    assert_eq!((groups.groups, groups.fan_out), (Some(2), None));
}

#[test]
fn an_ineffective_setting_is_rejected_in_a_flag_but_not_in_a_preset() {
    let preset = |name| {
        crate::workload::presets::Preset::named(name)
            .unwrap()
            .settings(false)
    };
    let linger = Settings {
        linger_ms: Some(2.0),
        ..Settings::default()
    };
    let in_flight = Settings {
        in_flight: Some(2),
        ..Settings::default()
    };
    let fixed = Settings {
        batching: Some(Batching::Fixed),
        ..in_flight.clone()
    };

    for (flags, name, why) in [
        (&linger, "two-million", "--linger-ms is for a run with"),
        (&linger, "open-50k", ""),
        (&linger, "soak", ""),
        (&in_flight, "open-50k", ""),
        (&fixed, "open-50k", "--in-flight is not for fixed"),
        (&in_flight, "two-million", ""),
        (&in_flight, "soak", ""),
        (&in_flight, "backlog", ""),
        // The preset's own unused settings are allowed.
        (&Settings::default(), "open-50k", ""),
    ] {
        let merged = flags.clone().or(preset(name));

        let error = flags.check_flags(&merged).err().unwrap_or_default();

        assert!(error.starts_with(why), "{name}: {error}");
        assert_eq!(error.is_empty(), why.is_empty(), "{name}: {error}");
    }
}

#[test]
fn a_fractional_fan_out_makes_the_last_group_read_a_part() {
    let check = |fan_out: Option<f64>, groups: Option<u32>, expected: (u32, f64)| {
        let settings = Settings {
            workload: Some(Kind::Both),
            fan_out,
            groups,
            ..Settings::default()
        };
        let plan = settings.plan(([127, 0, 0, 1], 9092).into(), "t");
        assert_eq!((plan.groups, plan.last_group_share), expected);
        assert_eq!(plan.joins, groups.is_some());
    };

    check(Some(3.5), None, (4, 0.5));
    check(Some(2.0), None, (2, 1.0));
    check(None, Some(3), (3, 1.0));
    check(None, None, (1, 1.0));
}

#[test]
fn the_workload_files_that_are_shipped_can_be_run() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads");
    let files = std::fs::read_dir(folder).unwrap();
    for file in files {
        let settings = Settings::from_file(&file.unwrap().path()).unwrap();

        let plan = settings.plan(([127, 0, 0, 1], 9092).into(), "t");

        assert!(plan.check().is_ok(), "{plan:?}");
    }
}

#[test]
fn a_workload_file_without_a_key_is_refused() {
    for text in ["", "\u{feff}\r\n", "# rate = 5"] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();

        let refusal = Settings::from_file(file.path()).unwrap_err();

        assert!(refusal.contains("it has no key"), "{refusal}");
    }
}

#[test]
fn the_replicas_flag_replaces_only_the_acks_1_of_a_preset() {
    for (file, preset, replicas, expected) in [
        ("acks = -1", "two-million", 1, -1),
        ("acks = 1", "two-million", 3, 1),
        ("", "java-50k", 1, -1),
        ("", "two-million", 1, 1),
        ("", "two-million", 2, -1),
    ] {
        let flags = Settings {
            replicas: Some(replicas),
            ..Settings::default()
        };
        let base = crate::workload::presets::Preset::named(preset)
            .unwrap()
            .settings(false);

        let merged = flags.or(toml::from_str(file).unwrap()).or(base);

        let plan = merged.plan(([127, 0, 0, 1], 9092).into(), "t");
        assert_eq!(plan.acks, expected, "{file:?} {preset} {replicas}");
    }
}

#[test]
fn growing_batches_have_the_requests_of_a_real_client_and_full_ones_those_of_their_preset() {
    for (name, file, expected) in [
        ("pipeline", "", (64, 5)),
        ("pipeline", "batching = 'librdkafka'", (1, 5)),
        ("pipeline", "request-batches = 2\nin-flight = 1", (2, 1)),
        ("open-50k", "", (6, 5)),
        ("open-50k", "batching = 'fixed'", (1, 5)),
        ("batch-1k", "", (1, 64)),
        ("batch-1k", "rate = 100", (6, 5)),
        ("small-batches", "batching = 'java'", (100, 5)),
        ("bulk", "batching = 'java'", (1, 5)),
    ] {
        let preset = crate::workload::presets::Preset::named(name)
            .unwrap()
            .settings(false);
        let merged = toml::from_str::<Settings>(file).unwrap().or(preset);

        let plan = merged.plan(([127, 0, 0, 1], 9092).into(), "t");

        assert_eq!(
            (plan.request_batches, plan.in_flight),
            expected,
            "{name} {file}"
        );
    }
}

#[test]
fn acks_1_turns_idempotence_off_as_in_real_clients() {
    let pipeline = crate::workload::presets::Preset::named("pipeline").unwrap();
    let idempotent = |acks, base: Settings| {
        let flags = Settings {
            acks: Some(acks),
            replicas: Some(3),
            ..Settings::default()
        };
        flags.or(base).offline_plan().idempotent
    };

    for base in [Settings::default(), pipeline.settings(false)] {
        assert!(idempotent(-1, base.clone()));
        assert!(!idempotent(1, base));
    }
}
