use super::*;
use crate::workload::presets::PRESETS;

#[test]
fn every_preset_is_on_the_page_those_of_partitions_in_their_chart() {
    for name in PRESETS.iter().map(|it| it.name) {
        let is_run = SCHEDULE.iter().any(|it| it.0 == name) || name == CORES;
        assert!(is_run || name.starts_with("partitions-"), "{name}");
    }
}

#[derive(clap::Parser)]
struct Line {
    #[command(flatten)]
    results: ResultsArguments,
}

fn parsed(flags: &str) -> ResultsArguments {
    let words = ["results"].into_iter().chain(flags.split_whitespace());
    <Line as clap::Parser>::parse_from(words).results
}

#[test]
fn by_default_every_round_may_last_a_minute_and_producers_have_retention() {
    let results = parsed("");
    let mut without = Vec::new();

    for (name, _) in SCHEDULE {
        let settings = results.settings(name).unwrap();

        assert!(settings.seconds >= Some(60.0), "{name}");
        if !settings.plan(([127, 0, 0, 1], 1).into(), "t").expires() {
            without.push(name);
        }
    }

    let readers = ["fetch-1", "fetch-3", "backlog"];
    let large = ["topics-8k", "partitions-140k", "linkedin-peak"];
    let pipelines = ["pipeline", "pipeline-5k", "pipeline-200k", "pipeline-java"];
    let java = ["pipeline-java-defaults"];
    let deployed = ["pipeline-3-nodes", "pipeline-slow-node", "pipeline-cloud"];
    assert_eq!(
        without,
        [
            &pipelines[..],
            &java,
            &deployed,
            &[REPLAY],
            &readers,
            &large
        ]
        .concat()
    );
}

#[test]
fn each_size_applies_only_to_its_own_presets() {
    let results = parsed("--seconds 9 --drift-seconds 2m --fill 1k --backlog 2k");
    let sizes = |name| {
        let it = results.settings(name).unwrap();
        (it.seconds, it.fill, it.backlog)
    };

    assert_eq!(sizes(PICTURED), (Some(9.0), None, None));
    assert_eq!(sizes(DRIFT), (Some(120.0), None, None));
    assert_eq!(sizes("fetch-3"), (Some(9.0), Some(1_024), None));
    assert_eq!(sizes(BACKLOG), (Some(120.0), None, Some(2_048)));
}

#[test]
fn a_broker_that_runs_no_selected_preset_is_not_started() {
    let started = |flags| page::COLUMNS.map(|it| parsed(flags).takes_part(it));

    assert_eq!(started("--presets drift"), [true, true, false, false]);
    assert_eq!(
        started("--presets drift,fetch-3"),
        [true, true, true, false]
    );
    assert_eq!(started("--presets latency-sweep"), [true; 4]);
    assert_eq!(started("--presets pipeline-slow-node"), [false; 4]);
}

#[test]
fn a_row_that_cannot_start_its_brokers_is_left_out_unless_it_is_named() {
    let named = ["pipeline-slow-node".to_owned()];
    let rows = |flags, named| {
        let results = parsed(&format!("--presets pipeline,pipeline-slow-node {flags}"));
        let rows = results.deployed_rows(named)?;
        Ok::<_, String>(Vec::from_iter(rows.iter().map(|it| it.0)))
    };

    assert_eq!(rows("--data-dir d", &named).unwrap(), named);
    assert_eq!(rows("--self 127.0.0.1:1", &[]), Ok(Vec::new()));
    assert!(rows("--self 127.0.0.1:1", &named).is_err_and(|it| it.contains("cannot take part")));
}

#[test]
fn the_table_shows_latency_of_the_presets_that_are_about_it() {
    // A replay has figures of its own.
    let names = SCHEDULE.iter().map(|it| it.0).filter(|it| *it != REPLAY);
    let is_timed = |name: &&str| {
        let preset = Preset::named(name).expect("a preset");
        is_about_latency(&preset.settings(false))
    };
    let timed: Vec<&str> = names.filter(is_timed).collect();

    let expected = [
        "steady-2m",
        "steady-1m",
        "one-in-flight",
        "end-to-end",
        "open-50k",
        "open-50k-batched",
        "unbatched-1",
        "unbatched",
        "unbatched-4k",
        "connections-1k",
        "connections-10k",
    ];
    assert_eq!(timed, expected);
}

#[test]
fn the_headline_is_the_readmes_rows_in_three_rounds_of_half_a_minute() {
    let mut results = parsed("--presets headline");

    results.expand_headline();

    assert_eq!(results.check(), Ok(()));
    assert!(results.presets.iter().any(|it| it == "pipeline"));
    assert!(results.presets.len() <= 9);
    assert_eq!(results.repeats, 3);
    assert_eq!(results.settings("pipeline").unwrap().seconds, Some(30.0));
    assert_eq!(results.field.specs().unwrap().len(), 2);
    assert_eq!(results.field.floor_seconds, Some(0.0));
    assert_eq!(parsed("--presets headline --seconds 45").seconds, 45.0);
}
