//! `thalweg tier abandon`: gives up the records on which a topic's logs and the bucket disagree.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use serde_json::{Value, json};

use crate::Failure;
use crate::arguments::Broker;
use crate::table::Table;
use thalweg_client::Connector;
use thalweg_wire::abandon::{self, Abandoned};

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
    /// Give them up. They are permanently lost.
    #[arg(long)]
    pub execute: bool,
    #[command(flatten)]
    pub broker: Broker,
}

pub(super) fn run(options: &Abandon, connector: &Connector) -> Result<(), Failure> {
    let what = match options.missing {
        true => Abandoned::Missing,
        false => Abandoned::Conflicting,
    };
    let is_dry_run = !options.execute;
    let admin = options.broker.admin(connector);
    let mut ends = admin.abandon(&options.topic, abandon::Abandon { what, is_dry_run })?;
    ends.retain(|_, end| *end > 0);
    let partition = |(index, end)| json!({ "partition": index, "end": end });
    let partitions = Value::from_iter(ends.iter().map(partition));
    let json = json!({ "executed": options.execute, "partitions": partitions });
    options.broker.print(report(options, &ends), json)
}

fn report(options: &Abandon, ends: &BTreeMap<i32, i64>) -> String {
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
    let outcome = match (options.missing, options.execute) {
        (true, true) => "These partitions now start at END.".to_owned(),
        (true, false) => "These partitions would start at END, and objects that return below it \
                          would be deleted.\nNothing was changed: add --execute to proceed."
            .to_owned(),
        (false, true) => "Their objects are deleted, and these partitions move again.".to_owned(),
        (false, false) => format!(
            "The bucket's last objects, up to END, have records that these logs lack. Save them \
             first with 'thalweg tier restore {topic} --to NAME'. If another cluster uses this \
             bucket, they are its records.\nNothing was changed: add --execute to delete only \
             those objects."
        ),
    };
    format!("{table}\n{outcome}")
}
