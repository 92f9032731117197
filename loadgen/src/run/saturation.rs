//! Finds the number of producers that saturates a broker.
//!
//! Kafka serves one request of a connection at a time, so a closed loop with few producers measures
//! the connection and not the broker. Brokers and machines also drift, for example while the page
//! cache fills. So the probes alternate with the first count, and each is judged by its neighbours.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::base::text::grouped;
use crate::workload::settings::{Kind, Settings};

/// The factor by which a rate must exceed the best one so far to count as higher.
const RISE_MIN: f64 = 1.05;
/// The doublings without a higher rate that end the search. One short probe may be an outlier.
const FLAT_PROBES: u32 = 2;
const PRODUCERS_MAX: u32 = 128;
/// The presets that are defined by their number of producers.
const FIXED_PRESETS: [&str; 3] = ["two-million-3", "small-batches", "cores"];

/// The result of the search.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Saturation {
    /// The number of producers of the measured runs.
    pub producers: u32,
    /// Whether more producers were tried and did not raise the rate.
    is_reached: bool,
    probes: Vec<Probe>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Probe {
    producers: u32,
    records_per_second: f64,
}

impl Saturation {
    /// Returns true if the load's result is the highest rate of its producers, and not a latency or
    /// the effect of a number of connections.
    pub fn applies_to(name: &str, settings: &Settings) -> bool {
        let produces = matches!(settings.workload, None | Some(Kind::Produce | Kind::Both));
        let is_closed_loop = settings.rate.is_none() && settings.load.is_none();
        let is_fixed = settings.in_flight == Some(1) || FIXED_PRESETS.contains(&name);
        produces && is_closed_loop && !is_fixed
    }

    /// Doubles the producers from `first` until the rate stops rising. `rate_of` runs a probe, and
    /// returns `None` if it failed.
    pub fn search(first: u32, mut rate_of: impl FnMut(u32) -> Option<f64>) -> Self {
        let mut probes = Vec::new();
        let mut probe = |producers| {
            let records_per_second = rate_of(producers)?;
            probes.push(Probe {
                producers,
                records_per_second,
            });
            Some(records_per_second)
        };
        let (mut chosen, mut is_reached) = (first, false);
        let mut reference = probe(first);
        let (mut best, mut flat_probes, mut producers) = (1.0_f64, 0, 2 * first);
        while let Some(before) = reference
            && flat_probes < FLAT_PROBES
            && producers <= PRODUCERS_MAX
        {
            let Some((rate, after)) = probe(producers).and_then(|it| Some((it, probe(first)?)))
            else {
                is_reached = false;
                break;
            };
            reference = Some(after);
            let gain = rate / (before * after).sqrt();
            is_reached = gain <= best * RISE_MIN;
            flat_probes = if is_reached { flat_probes + 1 } else { 0 };
            best = gain.max(best);
            // Of about equal rates, the last one counts: a broker may not sustain a short probe's
            // rate with few connections.
            if gain * RISE_MIN >= best {
                chosen = producers;
            }
            producers *= 2;
        }
        Self {
            producers: chosen,
            is_reached,
            probes,
        }
    }

    /// Returns the highest rate of any probe.
    pub fn best_rate(&self) -> Option<f64> {
        let rates = self.probes.iter().map(|it| it.records_per_second);
        rates.reduce(f64::max)
    }

    /// Returns a warning unless the broker is known to be saturated.
    pub fn warning(&self) -> Option<String> {
        (!self.is_reached).then(|| {
            format!(
                "may not be saturated by {} producers: a probe failed, or the rate still rose",
                self.producers
            )
        })
    }
}

impl fmt::Display for Saturation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.producers)?;
        let mut separator = "; records/s in probes:";
        for probe in &self.probes {
            let rate = grouped(probe.records_per_second);
            write!(f, "{separator} {rate} with {}", probe.producers)?;
            separator = ",";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::presets::Preset;

    /// Searches a broker that has `rates` with 1, 2, 4 and so on producers, and fails with more.
    fn search(rates: &[f64]) -> Saturation {
        Saturation::search(1, |it| rates.get(it.ilog2() as usize).copied())
    }

    #[test]
    fn producers_double_until_the_rate_stops_rising_and_the_best_count_is_kept() {
        let found = search(&[100.0, 190.0, 195.0, 180.0, 900.0]);

        let text = "4; records/s in probes: 100 with 1, 190 with 2, 100 with 1, 195 with 4, \
                    100 with 1, 180 with 8, 100 with 1";
        assert_eq!(found.to_string(), text);
        assert_eq!(found.warning(), None);
    }

    #[test]
    fn a_broker_that_drifts_gets_the_producers_that_it_gets_without_drift() {
        let steady =
            |producers: u32| [100.0, 115.0, 130.0, 132.0, 110.0, 90.0][producers.ilog2() as usize];

        for drift in [1.0, 0.7, 1.3] {
            let mut factor = 1.0;
            let found = Saturation::search(1, |producers| {
                factor *= drift;
                Some(factor * steady(producers))
            });

            assert_eq!(found.producers, 8, "{found}");
        }
    }

    #[test]
    fn one_slow_probe_does_not_end_the_search() {
        assert_eq!(search(&[100.0, 90.0, 300.0, 280.0, 270.0]).producers, 4);
    }

    #[test]
    fn of_about_equal_rates_that_with_the_most_producers_is_chosen() {
        assert_eq!(search(&[811.0, 691.0, 801.0]).producers, 4);
    }

    #[test]
    fn a_search_that_fails_or_reaches_its_limit_has_a_warning() {
        let unlimited = Saturation::search(1, |it| Some(it.into()));

        for (found, producers) in [(unlimited, 128), (search(&[1.0, 2.0]), 2), (search(&[]), 1)] {
            assert_eq!(found.producers, producers);
            assert!(found.warning().is_some(), "{found}");
        }
    }

    #[test]
    fn presets_about_latency_connections_or_consumers_keep_their_producers() {
        let applies = |it| Saturation::applies_to(it, &Preset::named(it).unwrap().settings(false));

        for name in ["two-million", "batch-1k", "partitions-100", "both"] {
            assert!(applies(name), "{name}");
        }
        let kept = ["unbatched", "end-to-end", "open-50k", "soak", "fetch-3"];
        for name in kept.into_iter().chain(FIXED_PRESETS) {
            assert!(!applies(name), "{name}");
        }
    }
}
