//! Kills brokers under load, one after the other, and starts them again.

use std::time::{Duration, Instant};

use clap::Args;

use crate::brokers::Nodes;
use crate::brokers::throttle::DutyCycle;
use thalweg_load::process::ProcessSample;

/// The schedule for killing and restarting brokers, or for throttling one.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct KillPlan {
    /// With --nodes: kill the next broker with SIGKILL at this interval during the measured phase
    #[arg(long, value_name = "SECONDS")]
    pub kill_every: Option<f64>,
    /// With --kill-every: restart the broker on its data after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    pub restart_after: f64,
    /// With --kill-every: stop brokers gracefully, as in a rolling upgrade
    #[arg(long, requires = "kill_every")]
    pub planned: bool,
    /// With --nodes: stop the last node's process for STOPPED ms in every PERIOD, such as 90/110,
    /// from 5 s before the measured phase to its end; implies --new-directories
    #[arg(
        long,
        value_name = "STOPPED/PERIOD",
        value_parser = DutyCycle::parse,
        conflicts_with = "kill_every"
    )]
    pub throttle_node: Option<DutyCycle>,
}

impl KillPlan {
    /// Fails if the cluster has fewer than three nodes, or two would be down at once.
    pub fn check(&self, nodes: u16) -> Result<(), String> {
        if self.throttle_node.is_some() && nodes < 3 {
            return Err("--throttle-node needs --nodes 3 or more: a majority must be well".into());
        }
        let Some(every) = self.kill_every else {
            return Ok(());
        };
        if nodes < 3 {
            return Err("--kill-every needs --nodes 3 or more: a majority must stay up".into());
        }
        if every > self.restart_after && self.restart_after >= 0.0 {
            Ok(())
        } else {
            Err("--kill-every must be longer than --restart-after".into())
        }
    }
}

/// Executes a `KillPlan` during one run. It must be polled on the thread that started the brokers,
/// because the kernel kills a broker when its parent thread exits.
pub struct BrokerKiller<'a> {
    nodes: &'a mut Nodes,
    every: Duration,
    restart_after: Duration,
    is_planned: bool,
    /// Time of the last kill, or of the first poll.
    since: Option<Instant>,
    /// Index of the broker that is down, or else the next to be killed.
    victim: &'a mut usize,
    is_down: bool,
    pub kills: u32,
    /// Accumulated resource usage of the killed processes.
    spent: ProcessSample,
}

impl<'a> BrokerKiller<'a> {
    /// Returns `None` if the plan kills no broker.
    pub fn new(plan: &KillPlan, nodes: &'a mut Nodes, victim: &'a mut usize) -> Option<Self> {
        Some(Self {
            nodes,
            every: Duration::from_secs_f64(plan.kill_every?),
            restart_after: Duration::from_secs_f64(plan.restart_after),
            is_planned: plan.planned,
            since: None,
            victim,
            is_down: false,
            kills: 0,
            spent: ProcessSample::default(),
        })
    }

    /// Kills or restarts a broker if that is due.
    pub fn poll(&mut self) {
        let since = self.since.get_or_insert_with(Instant::now).elapsed();
        if self.is_down && since >= self.restart_after {
            self.restart();
        } else if !self.is_down && since >= self.every {
            let broker = self.nodes.at(*self.victim);
            if let Some(last) = ProcessSample::of(broker.pid()) {
                self.spent.cpu_seconds += last.cpu_seconds;
                self.spent.context_switches += last.context_switches;
            }
            if self.is_planned {
                broker.terminate()
            } else {
                broker.kill()
            }
            self.since = Some(Instant::now());
            self.is_down = true;
            self.kills += 1;
        }
    }

    /// Starts the broker that was killed last, if it is still down: the run ends with all of them.
    pub fn end(&mut self) {
        if self.is_down {
            self.restart();
        }
    }

    fn restart(&mut self) {
        if let Err(error) = self.nodes.at(*self.victim).restart() {
            // This run or the next will fail because of the missing broker.
            eprintln!("loadgen: {error}");
        }
        *self.victim = (*self.victim + 1) % self.nodes.count();
        self.is_down = false;
    }

    /// Returns the total resource usage of all brokers, including killed ones.
    pub fn sample(&self) -> Option<ProcessSample> {
        let down = self.is_down.then_some(*self.victim);
        let pids = self.nodes.pids().into_iter().enumerate();
        let pids: Vec<u32> = pids
            .filter(|it| Some(it.0) != down)
            .map(|it| it.1)
            .collect();
        Some(ProcessSample::of_all(&pids)?.and(self.spent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_plan_must_leave_a_majority_running() {
        let plan = |kill_every, restart_after| KillPlan {
            kill_every,
            restart_after,
            ..KillPlan::default()
        };

        assert_eq!(plan(None, 2.0).check(1), Ok(()));
        assert_eq!(plan(Some(5.0), 2.0).check(3), Ok(()));
        assert!(plan(Some(5.0), 2.0).check(2).is_err());
        assert!(plan(Some(2.0), 2.0).check(3).is_err());
    }
}
