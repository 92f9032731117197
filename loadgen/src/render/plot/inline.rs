//! The charts of a command as SVG elements, for the HTML report.

use super::{OverTime, latency_chart, scaling_chart, search, sweep, throughput_chart, variants};
use crate::base::provenance::machine_and_date;
use crate::render::session::{Session, Subject};

/// An `svg` element, in which plotters has escaped all text.
pub struct Svg(String);

impl Svg {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

pub fn inline_charts(session: &Session<'_>, subject: Subject<'_>) -> Result<Vec<Svg>, String> {
    let reports = session.reports;
    let mut charts = Vec::new();
    match subject {
        Subject::Rounds(_) => {
            let title = reports.first().map_or("", |it| &it.name);
            let over_time = OverTime {
                reports,
                floor_us: None,
                kafka_version: session.kafka_version,
                about: String::new(),
                origin: machine_and_date(),
            };
            charts.push(latency_chart(title, reports, session.outcomes));
            charts.extend(over_time.chart());
            charts.push(throughput_chart(title, reports));
        }
        Subject::Variants(all) => charts.push(variants::chart(all)),
        Subject::Search(finding) => charts.push(search::chart(finding)),
        Subject::Sweep { curves, caption } => charts.push(sweep::chart(curves, caption.to_owned())),
        Subject::Scale(curves) => charts.push(scaling_chart(curves, reports)),
    }
    // Overloaded and very short runs leave some charts without a line.
    charts.retain(|chart| chart.series.iter().any(|it| !it.points.is_empty()));
    charts.iter().map(|it| it.svg().map(Svg)).collect()
}
