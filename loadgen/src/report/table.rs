//! Formats a report as the table that a run prints.

use std::fmt::Write;

use thalweg_load::error_name;

use super::{LatencyKind, Report, SideReport};
use crate::base::text::{counted, grouped, time};

impl Report {
    pub fn table(&self) -> String {
        let mut out = String::new();
        self.write_title(&mut out);
        self.write_broker(&mut out);
        self.write_guarantees(&mut out);
        self.conditions.write(&mut out);
        let has_latency = self.overload().is_none();
        for (name, side, kind) in [
            ("produced", &self.produced, LatencyKind::Acknowledgement),
            ("consumed", &self.consumed, self.consumers_latency_kind()),
        ] {
            if let Some(side) = side {
                side.write(name, has_latency.then_some(kind), &mut out);
            }
        }
        self.write_rate(&mut out);
        self.traffic.write(has_latency, &mut out);
        if let Some(step) = self.step.filter(|_| has_latency) {
            let _ = writeln!(
                out,
                "  p99 over time  largest change after {:.0} s: from {} to {} ({:.2} times)",
                step.at_seconds,
                time(step.before_us),
                time(step.after_us),
                step.factor()
            );
        }
        self.write_intervals(&mut out);
        self.broker.write(&mut out);
        if let Some(shares) = self.shares.filter(|_| has_latency) {
            shares.write(&mut out);
        }
        if let Some(cpu) = self.own_cpu_seconds_per_gb {
            let cores = self.client_cores().map(|it| format!(" ({it:.2} cores)"));
            let cores = cores.unwrap_or_default();
            let _ = writeln!(out, "  load generator {cpu:.2} CPU s/GB{cores}");
        }
        self.write_requests(&mut out);
        self.replays.iter().for_each(|it| it.write(&mut out));
        self.ledger.write(&mut out);
        self.groups.iter().for_each(|it| it.write(&mut out));
        for (code, count) in &self.errors {
            let name = error_name(*code);
            let batches = counted(*count, "batch");
            let _ = writeln!(out, "  refused        {batches} with {name}");
        }
        if let Some(failure) = &self.failure {
            let _ = writeln!(out, "  BROKE OFF      {failure}");
        }
        for warning in self.warnings() {
            let _ = writeln!(out, "  WARNING        {warning}");
        }
        if !self.is_valid() {
            out.push_str("  No speed is reported: the run does not hold.\n");
        }
        out
    }

    fn write_title(&self, out: &mut String) {
        let (name, broker) = (self.load(), &self.broker_name);
        let _ = write!(out, "{name} on {broker}: {:.2} s", self.seconds);
        // The Java client chooses its own batches.
        if self.batch_records > 0 {
            let _ = write!(
                out,
                ", batches of {}, {} bytes; topics made in {:.2} s",
                counted(self.batch_records.into(), "record"),
                self.batch_bytes,
                self.topics_made_in_seconds
            );
            if let Some(ms) = self.topics_described_in_ms {
                let _ = write!(out, ", all described in {ms:.1} ms");
            }
        }
        out.push('\n');
    }

    /// Writes the tables with one line per interval, unless the run was overloaded.
    pub fn write_intervals(&self, out: &mut String) {
        if self.overload().is_some() {
            return;
        }
        self.timeline.write(self.timeline_kind().meaning(), out);
        if let Some(java) = &self.java {
            java.write(out);
        }
    }

    /// Writes the rates of requests, which a Java client's CPU time follows more than its records.
    fn write_requests(&self, out: &mut String) {
        let sides = [("Produce", &self.produced), ("Fetch", &self.consumed)];
        let rates = Vec::from_iter(sides.into_iter().filter_map(|(name, side)| {
            let rate = self.requests_per_second(side.as_ref())?;
            Some(format!("{} {name}", grouped(rate)))
        }));
        if !rates.is_empty() {
            let _ = writeln!(out, "    requests     {} a second", rates.join(" and "));
        }
        if let Some(share) = self.java.as_ref().and_then(|it| it.compiler_share) {
            let _ = writeln!(out, "    JIT compiler {:.1} % of its CPU", 100.0 * share);
        }
    }

    fn write_broker(&self, out: &mut String) {
        if self.nodes.is_some() {
            let _ = writeln!(out, "  measured       {}", self.describe_broker());
        }
        if let Some(part) = &self.part {
            part.write(out);
        }
        if let Some(merged) = &self.merged {
            let _ = writeln!(out, "  parts          {}", merged.describe());
        }
    }

    fn write_guarantees(&self, out: &mut String) {
        if let Some(note) = self.cluster_note() {
            let _ = writeln!(out, "  cluster        {note}");
        }
        let Some(guarantees) = &self.guarantees else {
            return;
        };
        let _ = writeln!(out, "  guarantees     {guarantees}");
        if let Some(why) = &guarantees.leaders_not_followed {
            let _ = writeln!(out, "    a change of leader ends this run: {why}");
        }
    }

    /// Writes the produced rate as a share of the offered one. The share that decides about an
    /// overload allows for records in flight and includes the consumers, so it has its own line.
    fn write_rate(&self, out: &mut String) {
        let produced = self.produced.as_ref().and_then(|it| it.records_per_second);
        let (Some(wanted), Some(kept), Some(produced)) =
            (self.rate_wanted, self.share_of_rate(), produced)
        else {
            return;
        };
        let (share, kept) = (100.0 * produced / wanted, 100.0 * kept);
        let wanted = grouped(wanted);
        let _ = writeln!(out, "  of the rate    {share:.1} % of {wanted} records/s");
        let why = match kept - share.min(100.0) {
            ..=-0.1 => "the backlog of the producers or consumers grew",
            0.1.. => "a short wait at the end counts only as latency",
            _ => return,
        };
        let _ = writeln!(out, "    schedule     {kept:.1} % kept: {why}");
    }
}

impl SideReport {
    fn write_latency(&self, out: &mut String) {
        if let (Some(latency), Some(before)) = (&self.latency_us, &self.before_us) {
            let factor = latency.p99 / before.p99.max(1.0);
            let _ = writeln!(out, "    alone before {}", before.line());
            let _ = writeln!(out, "    p99 is {factor:.2} times that of before");
        }
        if let Some(latency) = &self.latency_us {
            let _ = writeln!(out, "    latency      {}", latency.line());
        }
        if let Some(slip) = &self.slip_us {
            let _ = writeln!(out, "    sent late by {}", slip.line());
        }
    }

    fn write(&self, name: &str, latency: Option<LatencyKind>, out: &mut String) {
        if let (Some(rate), Some(speed)) = (self.records_per_second, self.megabytes_per_second) {
            let _ = write!(
                out,
                "  {name:<14} {} records/s, {speed:.1} MB/s",
                grouped(rate)
            );
        } else if self.latency_us.is_some() {
            let _ = write!(out, "  {name:<14} {}", counted(self.records, "record"));
        }
        match latency.filter(|_| self.latency_us.is_some()) {
            Some(kind) => {
                let _ = writeln!(out, "; latency {}", kind.meaning());
                self.write_latency(out);
            }
            None if !out.ends_with('\n') => out.push('\n'),
            None => {}
        }
        if let Some(silence) = self.silence_ms_max {
            let _ = writeln!(
                out,
                "    longest stall {silence:.1} ms without a reply on a connection"
            );
        }
        if self.repeated > 0 {
            let _ = writeln!(
                out,
                "    sent again   {}, as a leader had not answered or led no more",
                counted(self.repeated, "batch")
            );
        }
        if self.overdue > 0 {
            let _ = writeln!(
                out,
                "    overdue      {} still waiting when the run ended; that wait counts as latency",
                counted(self.overdue, "record")
            );
        }
    }
}
