//! Percentiles of one run, and the spread of a figure over several.

use serde::{Deserialize, Serialize};

use super::text::{short, time};

/// Percentiles in microseconds.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Percentiles {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p99_9: f64,
    pub p99_99: f64,
    pub max: f64,
}

/// Minimum, median and maximum.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

impl Percentiles {
    pub fn of(latencies: &thalweg_load::Latencies) -> Self {
        let at = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e3;
        Self {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p99_9: at(0.999),
            p99_99: at(0.9999),
            max: latencies.max() as f64 / 1e3,
        }
    }

    pub fn line(&self) -> String {
        format!(
            "p50 {} p90 {} p99 {} p99.9 {} p99.99 {} max {}",
            time(self.p50),
            time(self.p90),
            time(self.p99),
            time(self.p99_9),
            time(self.p99_99),
            time(self.max)
        )
    }
}

impl Spread {
    pub fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (half, odd) = (values.len() / 2, values.len() % 2 == 1);
        let above = *values.get(half)?;
        Some(Self {
            min: *values.first()?,
            // Average the two middle values: taking the larger would favour the numerator.
            median: if odd {
                above
            } else {
                (values[half - 1] + above) / 2.0
            },
            max: *values.last()?,
        })
    }

    /// Formats the range, unless the rounds agree.
    pub fn range(self, format: fn(f64) -> String) -> Option<String> {
        let (min, max) = (format(self.min), format(self.max));
        (min != max).then(|| format!("{min} to {max}"))
    }

    pub fn short(self) -> (String, String, String) {
        (short(self.min), short(self.median), short(self.max))
    }
}

/// Two rounds against two are apart by chance in one case of three.
pub const ROUNDS_MIN: usize = 3;
/// The normal distribution's one-sided bound for a probability of 2 %.
const Z_SIGNIFICANT: f64 = 2.05;

/// Returns whether the runs of two settings differ by more than their noise, or `None` if either
/// has too few runs to show its noise.
///
/// The ranks must differ by the Mann-Whitney test, which one outlier does not decide. With three
/// runs each, that means that their ranges do not overlap. The medians must also be further apart
/// than both interquartile ranges together. Chance then passes about once in a hundred times.
pub fn differs(one: &[f64], other: &[f64]) -> Option<bool> {
    if one.len().min(other.len()) < ROUNDS_MIN {
        return None;
    }
    let pairs = || one.iter().flat_map(|a| other.iter().map(move |b| (a, b)));
    let below = pairs().filter(|(a, b)| a <= b).count();
    let above = pairs().filter(|(a, b)| a >= b).count();
    let inversions = below.min(above) as f64;
    let (n, m) = (one.len() as f64, other.len() as f64);
    let z = (n * m / 2.0 - inversions - 0.5) / (n * m * (n + m + 1.0) / 12.0).sqrt();
    let distance = (Spread::of(one.to_vec())?.median - Spread::of(other.to_vec())?.median).abs();
    let noise = interquartile_range(one) + interquartile_range(other);
    Some((inversions == 0.0 || z >= Z_SIGNIFICANT) && distance > noise)
}

fn interquartile_range(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let quarter = (sorted.len() - 1) / 4;
    sorted[sorted.len() - 1 - quarter] - sorted[quarter]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_differ_only_if_their_ranks_and_their_medians_do() {
        let three = [10.0, 11.0, 12.0];
        let five = [10.0, 10.1, 10.2, 10.3, 10.4];

        assert_eq!(differs(&three, &[15.0, 16.0, 17.0]), Some(true));
        assert_eq!(differs(&three, &[11.9, 15.0, 16.0]), Some(false));
        assert_eq!(differs(&three, &[12.1, 12.2, 19.0]), Some(false));
        assert_eq!(differs(&[5.0; 3], &[5.0; 3]), Some(false));
        assert_eq!(differs(&five, &[10.25, 12.0, 12.1, 12.2, 99.0]), Some(true));
        assert_eq!(differs(&three, &[99.0, 99.0]), None);
    }
}
