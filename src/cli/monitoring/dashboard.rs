//! Lays out the panels in Grafana's dashboard JSON model.

use serde_json::{Value, json};

use super::panels::{self, Kind, Limit, Panel};
use super::promql::{ALL, NOT_INTERNAL, gauge};

/// The width of Grafana's grid.
const COLUMNS: usize = 24;
/// Grafana's name for the colour of ordinary text.
const NEUTRAL: &str = "text";

pub(super) fn build() -> Value {
    let mut placed = Vec::new();
    let mut y = 0;
    for (title, row) in panels::rows() {
        placed.push(json!({
            "id": placed.len() + 1,
            "type": "row",
            "title": title,
            "collapsed": false,
            "panels": [],
            "gridPos": { "x": 0, "y": y, "w": COLUMNS, "h": 1 },
        }));
        y += 1;
        for (line, h) in lines_of(&row) {
            let w = COLUMNS / line.len();
            for (index, panel) in line.iter().enumerate() {
                let position = json!({ "x": index * w, "y": y, "w": w, "h": h });
                placed.push(model(panel, placed.len() + 1, position));
            }
            y += h;
        }
    }
    json!({
        "uid": "thalweg",
        "title": "Thalweg",
        "tags": ["thalweg"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": variables() },
        "panels": placed,
    })
}

/// Breaks a row into lines of numbers or of charts, and returns each with its height.
fn lines_of(row: &[Panel]) -> impl Iterator<Item = (&[Panel], usize)> {
    let runs = row.chunk_by(|a, b| (a.kind == Kind::Number) == (b.kind == Kind::Number));
    runs.flat_map(|run| {
        let (count, height) = match run[0].kind {
            Kind::Number => (6, 4),
            _ if run.len().is_multiple_of(3) => (3, 8),
            _ => (4, 8),
        };
        run.chunks(count).map(move |line| (line, height))
    })
}

fn data_source() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn variables() -> Value {
    let variable = |name: &str, label: &str, series: &str| {
        let is_multiple = name != "job";
        json!({
            "name": name,
            "type": "query",
            "datasource": data_source(),
            "query": format!("label_values({series}, {label})"),
            // Query again when the time range changes, and sort by name.
            "refresh": 2,
            "sort": 1,
            "multi": is_multiple,
            "includeAll": is_multiple,
            // Unlike a list of all names, this also matches the series with overflow="true".
            "allValue": ".*",
        })
    };
    json!([
        { "name": "datasource", "label": "data source", "type": "datasource",
          "query": "prometheus" },
        variable("job", "job", "thalweg_partitions"),
        variable("node", "instance", &gauge("up", ALL)),
        variable("topic", "topic", &gauge("thalweg_topic_stored_bytes", NOT_INTERNAL)),
        variable("group", "group", &gauge("thalweg_group_members", ALL)),
    ])
}

fn model(panel: &Panel, id: usize, position: Value) -> Value {
    let targets = panel.queries.iter().zip('A'..);
    let targets = targets.map(|((legend, query), name)| {
        json!({
            "refId": name,
            "datasource": data_source(),
            "expr": query,
            "legendFormat": legend,
            // Otherwise a number would keep its last value after the nodes have gone.
            "instant": panel.kind == Kind::Number,
            "range": panel.kind != Kind::Number,
        })
    });
    let (kind, options) = match panel.kind {
        Kind::Number => ("stat", json!({ "colorMode": "value", "graphMode": "none" })),
        Kind::Lines | Kind::Stacked => ("timeseries", json!({ "tooltip": { "mode": "multi" } })),
    };
    json!({
        "id": id,
        "type": kind,
        "title": panel.title,
        "description": panel.description,
        "gridPos": position,
        "datasource": data_source(),
        "targets": targets.collect::<Vec<_>>(),
        "options": options,
        "fieldConfig": { "defaults": field_defaults(panel), "overrides": [] },
    })
}

fn field_defaults(panel: &Panel) -> Value {
    let mut defaults = match panel.kind {
        Kind::Number => json!({
            "color": { "mode": "thresholds" },
            // The quantile of no requests is NaN.
            "mappings": [{ "type": "special", "options": {
                "match": "null+nan", "result": { "text": "No data", "color": NEUTRAL } } }],
        }),
        Kind::Lines => json!({
            "color": { "mode": "palette-classic" },
            "custom": { "fillOpacity": 10, "thresholdsStyle": { "mode": "area" } },
        }),
        Kind::Stacked => json!({
            "color": { "mode": "palette-classic" },
            "custom": { "fillOpacity": 60, "stacking": { "mode": "normal" } },
        }),
    };
    defaults["unit"] = panel.unit.into();
    defaults["min"] = 0.into();
    defaults["thresholds"] = json!({ "mode": "absolute", "steps": threshold_steps(panel) });
    defaults
}

/// Grafana gives missing data the colour of the first step, so that one is never green.
fn threshold_steps(panel: &Panel) -> Vec<Value> {
    let base = |colour| json!({ "color": colour, "value": null });
    let from = |value: f64, colour| json!({ "color": colour, "value": value });
    let plain = match panel.kind {
        Kind::Number => NEUTRAL,
        Kind::Lines | Kind::Stacked => "transparent",
    };
    match panel.limit {
        Limit::None => vec![base(plain)],
        Limit::NotZero => vec![base(plain), from(0.0, "green"), from(1.0, "red")],
        Limit::From(limit) => vec![base(plain), from(limit, "red")],
        Limit::Below(limit) => vec![base("red"), from(limit, plain)],
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn panels() -> Vec<Value> {
        let mut panels = build()["panels"].as_array().expect("a list").clone();
        panels.retain(|it| it["type"] != "row");
        panels
    }

    fn steps(panel: &Value) -> &Value {
        &panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
    }

    #[test]
    fn health_latency_and_lag_come_first_and_can_turn_red() {
        let panels = panels();
        let latency = ["Produce p50", "Produce p99", "Produce p99.9"];

        for title in [["Nodes down", "Offline partitions", "Largest lag"], latency].concat() {
            let panel = panels.iter().find(|it| it["title"] == title).expect(title);
            assert!(panel["gridPos"]["y"].as_u64() < Some(10), "{panel}");
            assert!(steps(panel).to_string().contains("red"), "{panel}");
        }
    }

    #[test]
    fn every_panel_is_described_and_is_not_green_without_data() {
        for panel in panels() {
            let description = panel["description"].as_str().expect("text");
            let base = steps(&panel)[0]["color"].as_str();

            assert!(description.ends_with('.'), "{panel}");
            assert!(base.is_some_and(|it| it != "green"), "{panel}");
        }
    }

    #[test]
    fn nodes_have_one_name_and_follow_their_variable() {
        let panels = panels::rows().into_iter().flat_map(|(_, row)| row);

        for (legend, query) in panels.flat_map(|it| it.queries) {
            assert!(!legend.contains("{{node}}"), "{query}");
            assert!(
                !legend.contains("instance") || query.contains("$node"),
                "{query}"
            );
        }
    }

    #[test]
    fn panels_do_not_overlap() {
        let mut taken = BTreeSet::new();
        for panel in panels() {
            let number = |key| panel["gridPos"][key].as_u64().expect("a number");
            let [x, y, w, h] = ["x", "y", "w", "h"].map(number);

            assert!(x + w <= COLUMNS as u64, "{panel}");
            assert!(
                (0..w * h).all(|at| taken.insert((x + at % w, y + at / w))),
                "{panel}"
            );
        }
    }
}
