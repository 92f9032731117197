//! `--vary`: the variants of a load, one for each combination of the listed values.

use clap::Parser;
use clap::error::ErrorKind;

use super::settings::Settings;

/// With three rounds of the default length, this many take two hours on each broker.
const VARIANTS_MAX: usize = 200;

pub const VARY_HELP: &str = "Run the load with each of these values of a workload's key, such as \
    linger-ms=0,5,20, in alternating rounds. Repeat the flag for every combination of several \
    keys, and separate values that contain commas by semicolons";

/// One key of a workload, and the values to try.
#[derive(Clone, Debug)]
pub struct Vary {
    key: String,
    /// Each value as it was typed, and as settings that have nothing else.
    values: Vec<(String, Settings)>,
}

/// One load of a command.
#[derive(Clone, Debug)]
pub struct Variant {
    /// The name in reports.
    pub name: String,
    /// The varied keys with their values, such as `linger-ms=5 acks=1`.
    pub label: Option<String>,
    pub settings: Settings,
}

/// Reads a value exactly as the flag of its key does.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Flag {
    #[command(flatten)]
    settings: Settings,
}

impl Vary {
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Parses `KEY=A,B,C`, or `KEY=A;B;C` for values that contain commas.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (key, list) = text.split_once('=').ok_or("expected KEY=A,B,C")?;
        let separator = if list.contains(';') { ';' } else { ',' };
        let values = list.split(separator).map(str::trim);
        Self::of(key.trim(), values.filter(|it| !it.is_empty()))
    }

    fn of(key: &str, values: impl IntoIterator<Item = impl ToString>) -> Result<Self, String> {
        let mut parsed: Vec<(String, Settings)> = Vec::new();
        for value in values.into_iter().map(|it| it.to_string()) {
            check_count(parsed.len() + 1)?;
            if parsed.iter().any(|it| it.0 == value) {
                return Err(format!("{key}={value} is listed twice"));
            }
            let flag = Flag::try_parse_from([format!("--{key}={value}")]);
            let flag = flag.map_err(|error| explain(key, &error))?;
            parsed.push((value, flag.settings));
        }
        // The typed key may be an alias.
        let first = parsed.first().map(|it| it.1.entries());
        let key = first.and_then(|it| it.into_iter().next());
        Ok(Self {
            key: key.ok_or("expected at least one value")?.0,
            values: parsed,
        })
    }
}

/// Shortens clap's message, whose usage line would be that of `Flag`.
fn explain(key: &str, error: &clap::Error) -> String {
    if error.kind() == ErrorKind::UnknownArgument {
        let keys = Settings::keys().join(", ");
        return format!("a workload has no key {key:?}; it has {keys}");
    }
    let text = error.to_string();
    let lines = text.lines().take_while(|it| !it.is_empty()).map(str::trim);
    let text = Vec::from_iter(lines).join(" ");
    text.trim_start_matches("error: ").to_owned()
}

fn check_count(count: usize) -> Result<(), String> {
    if count > VARIANTS_MAX {
        return Err(format!(
            "more than {VARIANTS_MAX} combinations take too long to run: vary fewer values at once"
        ));
    }
    Ok(())
}

impl Variant {
    /// Returns the only load of a command that varies nothing.
    pub fn only(name: &str, settings: Settings) -> Self {
        Self {
            name: name.to_owned(),
            label: None,
            settings,
        }
    }

    /// Returns one variant for each value of `key`, named such as `rate-1000`.
    pub fn steps(
        base: &Settings,
        flags: &Settings,
        key: &str,
        values: impl IntoIterator<Item = impl ToString>,
    ) -> Result<Vec<Self>, String> {
        let mut all = Self::all(
            &Self::only(key, base.clone()),
            flags,
            &[Vary::of(key, values)?],
        )?;
        for step in &mut all {
            step.name = step.label.as_deref().unwrap_or(key).replace('=', "-");
        }
        Ok(all)
    }

    /// Returns every combination of `varied` on top of `base`, each checked; the last key changes
    /// fastest. `flags` are those of the command line, which `base` includes.
    pub fn all(base: &Self, flags: &Settings, varied: &[Vary]) -> Result<Vec<Self>, String> {
        let mut combinations = vec![(Vec::new(), Settings::default())];
        for (at, Vary { key, values }) in varied.iter().enumerate() {
            let is_flag = key != "configs" && flags.entries().contains_key(key);
            if is_flag || varied[..at].iter().any(|it| it.key == *key) {
                return Err(format!("{key} is varied, and so cannot be given once more"));
            }
            check_count(combinations.len() * values.len())?;
            let extend = |(labels, settings): &(Vec<String>, Settings)| {
                Vec::from_iter(values.iter().map(|(text, value)| {
                    let labels = [&labels[..], &[format!("{key}={text}")]].concat();
                    (labels, settings.clone().or(value.clone()))
                }))
            };
            combinations = combinations.iter().flat_map(extend).collect();
        }
        let whole = base.settings.clone().with_payloads()?;
        let variant = |(labels, values): (Vec<String>, Settings)| {
            let label = (!labels.is_empty()).then(|| labels.join(" "));
            let settings = checked(values, flags, &whole).map_err(|why| match &label {
                Some(label) => format!("{label}: {why}"),
                None => why,
            })?;
            Ok(Self {
                label,
                ..Self::only(&base.name, settings)
            })
        };
        combinations.into_iter().map(variant).collect()
    }
}

/// Puts `values` on top of `whole`, and rejects what the engine cannot run.
fn checked(values: Settings, flags: &Settings, whole: &Settings) -> Result<Settings, String> {
    let mut settings = values.clone().or(whole.clone()).with_payloads()?;
    if let Some(varied) = &values.configs {
        settings.configs = Some(whole.configs_with(varied));
    }
    values.or(flags.clone()).check_flags(&settings)?;
    settings.check_plan()?;
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variants(flags: &str, varied: &[&str]) -> Result<Vec<Variant>, String> {
        let flags = Flag::parse_from(flags.split_whitespace()).settings;
        let varied: Result<Vec<_>, _> = varied.iter().map(|it| Vary::parse(it)).collect();
        Variant::all(&Variant::only("run", flags.clone()), &flags, &varied?)
    }

    #[test]
    fn every_combination_is_a_variant_with_the_other_flags() {
        let all = variants("--rate 1k", &["linger-ms=0, 5ms", "acks=1,all"]).unwrap();

        let seen = all.iter().map(|it| {
            let settings = &it.settings;
            assert_eq!(settings.rate, Some(1_000));
            (it.label.as_deref(), settings.linger_ms, settings.acks)
        });
        let expected = [
            (Some("linger-ms=0 acks=1"), Some(0.0), Some(1)),
            (Some("linger-ms=0 acks=all"), Some(0.0), Some(-1)),
            (Some("linger-ms=5ms acks=1"), Some(5.0), Some(1)),
            (Some("linger-ms=5ms acks=all"), Some(5.0), Some(-1)),
        ];
        assert_eq!(Vec::from_iter(seen), expected);
    }

    #[test]
    fn a_load_that_no_memory_holds_is_refused_with_its_limit() {
        for (flags, limit) in [
            ("--record-bytes 1g", "64 MiB"),
            ("--record-bytes 100..4000000000g", "64 MiB"),
            ("--record-bytes 100:9,1g:1", "64 MiB"),
            ("--workload both --groups 1000000", "10,000 consumers"),
            ("--workload both --groups 200 --consumers 200", "10,000"),
            ("--partitions 4000000000", "1,000,000 partitions"),
            ("--producers 4000000000", "1,000,000 each"),
            ("--idle 4000000000", "1,000,000 each"),
            ("--in-flight 4000000000", "1,000,000 each"),
            ("--producers 50000 --partitions 50000", "20,000,000"),
        ] {
            let refusal = variants(flags, &[]).err().unwrap_or_default();

            assert!(refusal.contains(limit), "{flags}: {refusal}");
        }
        let large = "--record-bytes 20m --workload both --groups 1000 --partitions 10000";
        assert_eq!(variants(large, &[]).err(), None);
    }

    #[test]
    fn every_key_of_a_workload_file_can_be_varied() {
        let values = [
            "1", "100", "true", "both", "relaxed", "lz4", "java", "none", "share", "a=b", "4.4",
        ];

        for key in Settings::keys() {
            let mut parsed = values.iter().flat_map(|it| Vary::of(&key, [it]));
            let vary = parsed.next().unwrap_or_else(|| panic!("{key}"));

            assert_eq!(vary.key, key);
            let merged = vary.values[0].1.clone().or(Settings::default());
            assert!(merged.entries().contains_key(&key), "{key}");
        }
    }

    #[test]
    fn bursts_and_transactions_can_be_compared_with_their_absence() {
        let varied = ["burst-every=0,1s", "transaction-every=0,1s"];

        let all = variants("--rate 1k --burst-spread 0.1 --abort-every 5", &varied).unwrap();

        let plans = all.iter().map(|it| it.settings.offline_plan());
        let seen = plans.map(|it| (it.burst.is_some(), it.transaction.is_some()));
        let expected = [(false, false), (false, true), (true, false), (true, true)];
        assert_eq!(Vec::from_iter(seen), expected);
    }

    #[test]
    fn values_may_have_commas_and_a_varied_config_keeps_the_others() {
        let sizes = variants("", &["record-bytes=100:9,1k:1;200"]).unwrap();
        let configs = variants("--configs a=1,b=2", &["configs=b=3,b=4"]).unwrap();

        assert_eq!(sizes[0].settings.entries()["record-bytes"], "100:9,1024:1");
        let expected = serde_json::json!(["a=1", "b=4"]);
        assert_eq!(configs[1].settings.entries()["configs"], expected);
    }

    #[test]
    fn a_list_that_cannot_be_run_is_refused_with_the_cause() {
        let ten = |key| format!("{key}=1,2,3,4,5,6,7,8,9,10");
        let (seeds, producers, topics) = (ten("seed"), ten("producers"), ten("topics"));
        for (flags, varied, cause) in [
            ("", &["linger=1,2"][..], "no key \"linger\"; it has "),
            ("", &["compression=lz4,zip"], "invalid value 'zip'"),
            ("", &["acks="], "at least one value"),
            ("", &["acks=1,1"], "acks=1 is listed twice"),
            ("", &["seconds=1", "duration=2"], "seconds is varied"),
            ("--acks 1", &["acks=1,all"], "acks is varied"),
            ("", &["linger-ms=1,2"], "linger-ms=1: --linger-ms is for a"),
            ("", &["partitions=1,0"], "partitions=0: "),
            ("", &[&seeds, &producers, &topics], "more than 200"),
        ] {
            let why = variants(flags, varied).unwrap_err();

            assert!(why.contains(cause), "{why}");
        }
    }
}
