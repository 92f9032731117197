//! `thalweg mirror`: connects the procedures of the crate `mirror` to two clusters.
//!
//! `flags` has the command line, `running` the long-lived `run`, and `report` the output of the
//! other commands.

mod flags;
mod report;
mod running;

use std::time::Duration;

use super::{Failure, command_config, print_line};
use flags::{Clusters, Skip, What};
use thalweg_base::address::HostPort;
use thalweg_base::{Span, escape};
use thalweg_client::Connector;
use thalweg_client::nonblocking::Driver;
use thalweg_mirror::{self as mirror, MoveOptions, Notice, RunOptions, Selection, Side, Timing};

pub use flags::Mirror;

pub fn run(command: &Mirror) -> Result<u8, Failure> {
    match command {
        Mirror::Run(options) => running::run(options),
        Mirror::Check {
            clusters,
            what,
            output,
        } => {
            let (options, net) = (what.options(clusters)?, clusters.connect(BOTH)?);
            report::check(&net.block_on(mirror::check(&net, &options))?, *output)
        }
        Mirror::Status {
            clusters,
            check,
            output,
        } => {
            let net = clusters.connect(&[Side::Target])?;
            let status = net.block_on(mirror::status(&net, &clusters.timing()))?;
            report::status(&status, *output)?;
            Ok(u8::from(*check && !status.is_caught_up()))
        }
        Mirror::Verify {
            topics,
            clusters,
            rate,
            skip,
            output,
        } => verify(topics, clusters, *rate, skip, *output),
        Mirror::MoveGroup {
            groups,
            clusters,
            back,
            only_mirrored,
            ..
        } => move_groups(groups, clusters, *back, *only_mirrored),
        Mirror::Promote {
            topics,
            clusters,
            force,
            skip,
        } => promote(&topics.names, clusters, *force, skip),
        Mirror::Restart {
            topics,
            clusters,
            yes,
        } => {
            let (net, timing) = (clusters.connect(BOTH)?, clusters.timing());
            report::restart(
                &net.block_on(mirror::restart(&net, &timing, topics, *yes))?,
                *yes,
            )
        }
        Mirror::Reverse { topics, clusters } => reverse(&topics.names, clusters),
    }
}

const BOTH: &[Side] = &[Side::Source, Side::Target];

fn verify(
    topics: &[String],
    clusters: &Clusters,
    rate: Option<u64>,
    skip: &[Skip],
    output: super::Output,
) -> Result<u8, Failure> {
    let mut options = clusters.options(skip);
    options.rate = rate;
    let net = clusters.connect(BOTH)?;
    super::hint("Reading both sides; --rate sets how fast.");
    let _waiting = thalweg_client::Waiting::begin(|| "both sides are being read".to_owned());
    report::verification(
        &net.block_on(mirror::verify(&net, &options, topics))?,
        output,
    )
}

fn move_groups(
    groups: &[String],
    clusters: &Clusters,
    back: bool,
    only_mirrored: bool,
) -> Result<u8, Failure> {
    let options = MoveOptions {
        groups: groups.to_vec(),
        back,
        only_mirrored,
        timing: clusters.timing(),
    };
    let net = clusters.connect(BOTH)?;
    let moved = net.block_on(mirror::move_group(&net, &options))?;
    report::moved(&moved, if back { Side::Source } else { Side::Target })
}

fn promote(
    topics: &[String],
    clusters: &Clusters,
    force: bool,
    skip: &[Skip],
) -> Result<u8, Failure> {
    let timing = clusters.timing();
    let mut net = clusters.connect(&[Side::Target])?;
    if !force {
        net = clusters.connect(BOTH).map_err(|mut failure| {
            if failure.is_retriable() {
                failure.message += "\nIf the source is lost, --force promotes without it";
            }
            failure
        })?;
    }
    let promoted = if force {
        net.block_on(mirror::promote_forced(&net, &timing, topics))
    } else {
        super::hint("The source must stay unchanged for 10 s.");
        let reason = || "the source must stay unchanged, and the copy must be complete".to_owned();
        let _waiting = thalweg_client::Waiting::begin(reason);
        net.block_on(mirror::promote(&net, &clusters.options(skip), topics))
    };
    report::promoted(&promoted?)
}

fn reverse(topics: &[String], clusters: &Clusters) -> Result<u8, Failure> {
    let net = clusters.connect(BOTH)?;
    for name in net.block_on(mirror::reverse(&net, &clusters.timing(), topics))? {
        print_line(format_args!(
            "{name} on the old source is now a copy of the promoted topic."
        ))?;
    }
    let (new, old) = (&clusters.to, clusters.from.as_deref().unwrap_or_default());
    print_line(format_args!(
        "Next: thalweg mirror run --from {new} --to {old}"
    ))
    .map(|()| 0)
}

impl Clusters {
    fn options(&self, skip: &[Skip]) -> RunOptions {
        RunOptions {
            skips_groups: skip.contains(&Skip::Groups),
            skips_acls: skip.contains(&Skip::Acls),
            skips_quotas: skip.contains(&Skip::Quotas),
            timing: self.timing(),
            ..RunOptions::default()
        }
    }

    fn timing(&self) -> Timing {
        let span =
            |duration: Duration| Span(duration.as_nanos().min(u128::from(u64::MAX / 4)) as u64);
        let default = Timing::default();
        Timing {
            command: span(self.timeout),
            // A command must not overrun a short timeout by the timeout of a request.
            request: span(self.timeout).clamp(default.metadata, default.request),
            ..default
        }
    }

    /// Returns a driver that prints its notices, after the sides in `needed` have responded. A
    /// wrong address or password then fails at once, instead of being retried.
    fn connect(&self, needed: &[Side]) -> Result<Driver, Failure> {
        let mut driver = Driver::new("thalweg-mirror").with_notices(|notice| match notice {
            Notice::Info(text) | Notice::Error(text) => eprintln!("{}", escape::lines(&text)),
        });
        let source = (
            Side::Source,
            "--from",
            self.from.as_ref(),
            &self.from_config,
        );
        for (side, flag, servers, config) in [
            source,
            (Side::Target, "--to", Some(&self.to), &self.to_config),
        ] {
            let Some(servers) = servers else { continue };
            for server in servers.split(',') {
                HostPort::parse(server.trim(), flag)?;
            }
            let reword = |failure: Failure| Failure {
                message: (failure.message.replace("--bootstrap-server", flag))
                    .replace("--command-config", &format!("{flag}-config"))
                    .replace("start one with 'thalweg serve', or name", "name"),
                ..failure
            };
            let security = config.as_deref().map(command_config::read).transpose();
            let mut connector = Connector::new(security.map_err(reword)?.unwrap_or_default());
            connector.config.timeout = Duration::from_nanos(self.timing().request.0);
            if needed.contains(&side) {
                connector.connect(servers).map_err(reword)?;
            }
            driver = driver.with_cluster(side, connector, servers);
        }
        Ok(driver)
    }
}

impl What {
    fn options(&self, clusters: &Clusters) -> Result<RunOptions, Failure> {
        Ok(RunOptions {
            topics: Selection::new(self.topics.as_deref(), self.exclude.as_deref())?,
            keep: self.keep,
            ..clusters.options(&self.skip)
        })
    }
}
