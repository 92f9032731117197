//! The top of the report: each broker's main result.

use super::markup::Html;
use super::runs_of;
use crate::analysis::comparison::Comparison;
use crate::analysis::figures::{Measure, P99, RECORDS, TOPIC_REPLAY};
use crate::analysis::scale::Curve;
use crate::analysis::search::Finding;
use crate::analysis::sweep::LatencyCurve;
use crate::analysis::variants::Variants;
use crate::base::text::{counted, grouped, time};
use crate::render::session::Subject;
use crate::report::{Overload, Report, brokers_of};

/// One broker's main result.
struct Card {
    /// The figure, or why there is none.
    figure: Result<String, String>,
    detail: String,
}

pub fn write(html: &mut Html, reports: &[Report], subject: Subject<'_>) {
    html.markup("<section class=\"cards\">");
    for broker in brokers_of(reports) {
        let card = match subject {
            Subject::Search(finding) => Some(of_search(finding)),
            _ if !runs_of(broker, reports).all(Report::is_valid) => None,
            Subject::Rounds(comparison) => of_rounds(broker, reports, comparison),
            Subject::Variants(variants) => of_variants(broker, reports, variants),
            Subject::Sweep { curves, .. } => of_sweep(broker, curves),
            Subject::Scale(curves) => of_scale(broker, curves),
        };
        let card = card.unwrap_or(Card {
            figure: Err("no result".to_owned()),
            detail: String::new(),
        });
        html.markup("<div class=\"card\">");
        html.element("h3", broker);
        match &card.figure {
            Ok(figure) => html.element("strong", figure),
            Err(why) => html.element("mark", why),
        }
        html.element("p", &card.detail);
        let about = runs_of(broker, reports).next().map(Report::describe_broker);
        html.element("small", &about.unwrap_or_default());
        html.markup("</div>");
    }
    html.markup("</section>\n");
    let shows_latency = !matches!(subject, Subject::Scale(_) | Subject::Variants(_));
    if shows_latency && let Some(report) = reports.iter().find(|it| it.is_valid()) {
        let note = format!(
            "Latency is the time {}. The p99 is the latency that 99 % stay within.",
            report.latency_meaning()
        );
        html.element("p class=\"note\"", &note);
    }
}

fn of_search(finding: &Finding) -> Card {
    let headline = finding.headline();
    Card {
        figure: match finding.rate {
            Some(_) => Ok(headline),
            None => Err(headline),
        },
        detail: finding.explanation(),
    }
}

/// Shows the duration of a replay, the latency at a fixed rate, or the rate at full speed.
fn of_rounds(broker: &str, reports: &[Report], comparison: &Comparison) -> Option<Card> {
    if let Some(ms) = comparison.values(broker, TOPIC_REPLAY) {
        return Some(Card {
            figure: Ok(time(1e3 * ms.median)),
            detail: "to replay all partitions".to_owned(),
        });
    }
    let p99 = comparison.values(broker, P99).map(|it| time(it.median));
    let Some(offered) = runs_of(broker, reports).find_map(|it| it.rate_wanted) else {
        let rate = grouped(comparison.values(broker, RECORDS)?.median);
        let has_consumers = runs_of(broker, reports).any(|it| it.consumed.is_some());
        let counts = has_consumers.then(|| "consumed by all groups".to_owned());
        let latency = p99.map(|it| format!("with a p99 of {it}"));
        return Some(Card {
            figure: Ok(format!("{rate} records/s")),
            detail: Vec::from_iter(counts.into_iter().chain(latency)).join(", "),
        });
    };
    Some(Card {
        figure: match Overload::among(runs_of(broker, reports)) {
            Some(overload) => Err(overload.to_string()),
            None => Ok(format!("p99 {}", p99?)),
        },
        detail: format!("at an offered {} records/s", grouped(offered)),
    })
}

/// Shows the variant with the lowest p99 at a fixed rate, or with the highest rate at full speed.
fn of_variants(broker: &str, reports: &[Report], variants: &Variants) -> Option<Card> {
    let is_open = runs_of(broker, reports).all(|it| it.rate_wanted.is_some());
    let measure = if is_open { Measure::P99 } else { Measure::RATE };
    let (label, comparison) = &variants.all[variants.best(broker, measure)?];
    let median = (measure.format)(comparison.values(broker, measure.figure)?.median);
    Some(Card {
        figure: Ok(match is_open {
            true => format!("p99 {median}"),
            false => format!("{median} records/s"),
        }),
        detail: format!(
            "with {label}, the best median; the table says which others are within its noise"
        ),
    })
}

fn of_sweep(broker: &str, curves: &[LatencyCurve]) -> Option<Card> {
    let curve = curves.iter().find(|it| it.broker == broker)?;
    let Some(step) = curve.steps.last() else {
        let end = curve.end.as_ref()?;
        return Some(Card {
            figure: Err(end.reason.clone()),
            detail: format!("at an offered {} records/s", grouped(end.rate as f64)),
        });
    };
    let [_, p99, _] = step.latencies_us;
    let which = if curve.end.is_some() {
        "kept"
    } else {
        "offered"
    };
    Some(Card {
        figure: Ok(format!("{} records/s", grouped(step.rate as f64))),
        detail: format!(
            "the highest rate {which}, with a p99 of {}",
            time(p99.median)
        ),
    })
}

fn of_scale(broker: &str, curves: &[Curve]) -> Option<Card> {
    let (_, points) = curves.iter().find(|it| it.0 == broker)?;
    let (partitions, rate) = *points.iter().max_by_key(|it| it.0)?;
    Some(Card {
        figure: Ok(format!("{} records/s", grouped(rate))),
        detail: format!("over {}", counted(partitions.into(), "partition")),
    })
}
