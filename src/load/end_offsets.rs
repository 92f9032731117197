//! Reads the sum of all partitions' end offsets. It is a logical clock that all parts of a load
//! share, so their overlap is known without synchronized wall clocks.

use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::Workload;
use super::follow::ends;
use super::sender::Job;

/// The time after which a sum no longer tells when it was requested.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A sum that another thread reads, so that a slow broker does not delay the run's phases.
pub struct EndOffsets(Receiver<u64>);

impl EndOffsets {
    /// Starts to read the sum, if the job is a part that produces while it is measured.
    pub fn request(job: &Job<'_>) -> Option<Self> {
        job.plan
            .part
            .filter(|_| job.plan.workload != Workload::Consume)?;
        let (plan, brokers) = (job.plan.clone(), job.route.brokers.clone());
        let (sender, receiver) = channel();
        let started = Instant::now();
        thread::spawn(move || {
            let route = brokers.with_admin(&plan, |admin| admin.route(&plan)).ok()?;
            let sum = ends(&plan, &route)
                .ok()?
                .iter()
                .map(|it| *it.max(&0) as u64)
                .sum();
            sender
                .send((started.elapsed() < TIMEOUT).then_some(sum)?)
                .ok()
        });
        Some(Self(receiver))
    }

    /// Returns the sum, unless it could not be read in time.
    pub fn wait(self) -> Option<u64> {
        self.0.recv_timeout(TIMEOUT).ok()
    }
}
