//! Lays out the panels in Grafana's dashboard JSON model.

use serde_json::{Value, json};

use super::panels::{self, Kind, Panel};

/// The width of Grafana's grid.
const COLUMNS: usize = 24;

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
        let (w, h) = match row[0].kind {
            Kind::Number => (4, 4),
            Kind::Lines | Kind::Stacked => (8, 8),
        };
        for line in row.chunks(COLUMNS / w) {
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

fn data_source() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn variables() -> Value {
    let variable = |label: &str, series: &str, is_multiple: bool| {
        json!({
            "name": label,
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
        variable("job", "thalweg_partitions", false),
        variable("topic", r#"thalweg_topic_stored_bytes{job="$job"}"#, true),
        variable("group", r#"thalweg_group_members{job="$job"}"#, true),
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
        })
    });
    let (kind, custom) = match panel.kind {
        Kind::Number => ("stat", json!({})),
        Kind::Lines => ("timeseries", json!({ "fillOpacity": 10 })),
        Kind::Stacked => (
            "timeseries",
            json!({ "fillOpacity": 60, "stacking": { "mode": "normal" } }),
        ),
    };
    json!({
        "id": id,
        "type": kind,
        "title": panel.title,
        "gridPos": position,
        "datasource": data_source(),
        "targets": targets.collect::<Vec<_>>(),
        "fieldConfig": {
            // Grafana's default colours would turn every number above 80 red.
            "defaults": { "unit": panel.unit, "min": 0, "custom": custom,
                          "color": { "mode": "palette-classic" } },
            "overrides": [],
        },
    })
}
