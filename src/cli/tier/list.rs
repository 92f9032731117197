//! `thalweg tier list`. It reads listings, and one footer of each topic.

use serde_json::{Value, json};

use super::List;
use super::catalog::{Catalog, StoredPartition, StoredTopic, offsets};
use crate::arguments::Output;
use crate::table::Table;
use crate::{Failure, print_line};
use thalweg_base::ByteCount;
use thalweg_client::nonblocking::tasks::some_of;

pub(super) fn run(options: &List, catalog: &Catalog) -> Result<(), Failure> {
    let (text, json) = match &options.topic {
        Some(wanted) => partitions(&catalog.find(wanted, || Ok(None))?),
        None => topics(catalog)?,
    };
    match options.output {
        Output::Text => print_line(text),
        Output::Json => print_line(json),
    }
}

fn topics(catalog: &Catalog) -> Result<(String, Value), Failure> {
    let mut table = Table::new(&["TOPIC", "ID", "PARTITIONS", "SIZE", "NEWEST", "MISSING"]);
    let mut rows = Vec::new();
    for id in catalog.ids()? {
        let topic = catalog.topic(id)?;
        let partitions = || topic.partitions.iter();
        let bytes = partitions().map(StoredPartition::bytes).sum();
        let newest = partitions().filter_map(newest_ms).max();
        let missing = partitions().flat_map(StoredPartition::uncovered);
        let missing: i64 = missing.fold(0, |sum, it| sum.saturating_add(it.end - it.start));
        let count = topic.partition_count();
        let cells = vec![
            name(&topic).to_owned(),
            id.to_string(),
            count.to_string(),
            ByteCount(bytes).to_string(),
            date(newest),
            missing.to_string(),
        ];
        let json = json!({
            "topic": topic.name, "id": id, "partitions": count, "bytes": bytes,
            "newest_ms": newest, "missing_offsets": missing,
        });
        rows.extend((count > 0).then_some((cells, json)));
    }
    rows.sort_by(|left, right| left.0.cmp(&right.0));
    let (cells, json): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    cells.into_iter().for_each(|row| table.row(row));
    let text = match json.is_empty() {
        true => format!("{} has no objects of any topic.", catalog.url),
        false => table.to_string(),
    };
    Ok((text, json!({ "topics": json })))
}

fn partitions(topic: &StoredTopic) -> (String, Value) {
    let headings = "PARTITION START END SIZE NEWEST GENERATIONS MISSING".split(' ');
    let (mut table, mut json) = (Table::new(&Vec::from_iter(headings)), Vec::new());
    for partition in &topic.partitions {
        let missing = Vec::from_iter(partition.uncovered());
        table.row(vec![
            partition.index.to_string(),
            partition.start.to_string(),
            partition.end().to_string(),
            ByteCount(partition.bytes()).to_string(),
            date(newest_ms(partition)),
            some_of(&partition.generations),
            match missing.is_empty() {
                true => "-".to_owned(),
                false => some_of(missing.iter().map(offsets)),
            },
        ]);
        json.push(json!({
            "partition": partition.index, "start": partition.start, "end": partition.end(),
            "bytes": partition.bytes(), "newest_ms": newest_ms(partition),
            "generations": partition.generations, "missing": missing,
        }));
    }
    let text = format!("{} ({})\n{table}", name(topic), topic.id);
    let json = json!({ "topic": topic.name, "id": topic.id, "partitions": json });
    (text, json)
}

fn name(topic: &StoredTopic) -> &str {
    topic.name.as_deref().unwrap_or("(unreadable)")
}

fn newest_ms(partition: &StoredPartition) -> Option<i64> {
    let times = partition.spans.iter().map(|span| span.object.time_max);
    times.filter(|time| *time > 0).max()
}

fn date(time_ms: Option<i64>) -> String {
    let time = time_ms.and_then(|it| jiff::Timestamp::from_millisecond(it).ok());
    time.map_or("-".to_owned(), |it| {
        it.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    })
}
