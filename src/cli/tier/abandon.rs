//! `thalweg tier abandon`: gives up the records on which a topic's logs and the bucket disagree.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use serde_json::{Value, json};

use crate::Failure;
use crate::arguments::Broker;
use crate::plan::Confirmation;
use crate::table::Table;
use thalweg_client::Connector;
use thalweg_wire::abandon::Abandoned;

/// Flags of `tier abandon`.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("records").required(true))]
#[non_exhaustive]
pub struct Abandon {
    /// A tiered topic of the running cluster.
    pub topic: String,
    /// Start each partition after the offsets at its start whose objects are lost.
    #[arg(long, group = "records")]
    pub missing: bool,
    /// Delete the objects whose records the logs lack, as after a restore or the loss of a disk.
    #[arg(long, group = "records")]
    pub conflicting: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub broker: Broker,
}

pub(super) fn run(options: &Abandon, connector: &Connector) -> Result<(), Failure> {
    let what = match options.missing {
        true => Abandoned::Missing,
        false => Abandoned::Conflicting,
    };
    let (admin, topic) = (options.broker.admin(connector), &options.topic);
    let mut ends = admin.abandon(topic, what, &BTreeMap::new())?;
    ends.retain(|_, end| *end > 0);
    let loss = |(index, end)| format!("{topic}-{index}@{end}");
    let plan = options.confirmation.review(ends.iter().map(loss));
    if plan.is_confirmed() && !ends.is_empty() {
        // Fewer records are given up if objects have returned meanwhile.
        let planned = ends;
        ends = admin.abandon(topic, what, &planned)?;
        ends.retain(|index, end| *end > 0 && planned.contains_key(index));
    }
    let partition = |(index, end)| json!({ "partition": index, "end": end });
    let json = json!({ "partitions": Value::from_iter(ends.iter().map(partition)) });
    let text = report(options, &ends, plan.is_confirmed());
    plan.print(&options.broker, text, json)
}

fn report(options: &Abandon, ends: &BTreeMap<i32, i64>, is_executed: bool) -> String {
    let topic = &options.topic;
    if ends.is_empty() {
        return match options.missing {
            true => format!("No partition of {topic} begins with missing records."),
            false => format!("The bucket has no records of {topic} that its logs lack."),
        };
    }
    let mut table = Table::new(&["PARTITION", "END"]);
    for (index, end) in ends {
        table.row(vec![index.to_string(), end.to_string()]);
    }
    let outcome = match (options.missing, is_executed) {
        (true, true) => "These partitions now start at END.".to_owned(),
        (true, false) => "These partitions would start at END, and objects that return below it \
                          would be deleted."
            .to_owned(),
        (false, true) => "Their objects are deleted, and these partitions move again.".to_owned(),
        (false, false) => format!(
            "The bucket's last objects, up to END, have records that these logs lack. Save them \
             first with 'thalweg tier restore {topic} --to NAME'. If another cluster uses this \
             bucket, they are its records. Only those objects would be deleted."
        ),
    };
    format!("{table}\n{outcome}")
}
