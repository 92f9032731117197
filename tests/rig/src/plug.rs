//! Measures how many acknowledged records a broker loses in a power cut.
//!
//! Each cut uses a fresh disk, broker and topic. The disk is synced after the topic is created, so
//! that only records can be lost.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use thalweg_base::random::Random;

use crate::broker::Recipe;
use crate::campaign::fresh_dir;
use crate::power::{Cut, PowerRig};
use crate::traffic::{PARTITIONS, TOPIC, Traffic, Workload};

/// The size of the disk image, which is a sparse file.
const IMAGE_BYTES: u64 = 4 << 30;

/// The configuration of a power-cut measurement.
pub struct Plug {
    pub recipe: Recipe,
    /// The scratch directory, emptied before every cut.
    pub folder: PathBuf,
    /// The FUSE daemon's command. The image path and mount point are appended.
    pub daemon: Vec<OsString>,
    pub cores: usize,
    /// The duration of the load before the power cut.
    pub load: Duration,
    pub seed: u64,
}

/// The records acknowledged and lost over one or more power cuts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Toll {
    pub cuts: u64,
    pub acknowledged: u64,
    /// The number of acknowledged records missing after the restart.
    pub lost: u64,
    /// The number of cuts after which the broker did not recover. Its records then count as lost.
    pub unavailable: u64,
    /// The number of cuts with other violations: duplicated, reordered or corrupt records.
    pub wrong: u64,
    /// A description of the first violation found.
    pub example: Option<String>,
}

impl Plug {
    /// Performs the `number`-th power cut and counts its losses. Fails if the cut cannot be
    /// performed.
    pub fn pull(&self, number: u64) -> Result<Toll, String> {
        let mut random = Random::with_seed(self.seed).fork(number);
        let mut rig = PowerRig::new(&fresh_dir(&self.folder)?, IMAGE_BYTES, self.daemon.clone())?;
        let mut workload = Workload::new(&mut random);

        let data = rig.power_on()?;
        let mut broker = self.recipe.start(&data.join("broker"), self.cores)?;
        drop(broker.wait_ready(TOPIC, PARTITIONS)?);
        rig.sync()?;
        let traffic = Traffic::launch(&mut workload, &broker);
        let loaded = traffic.run_for(self.load);
        let cut = rig.cut(Cut::DropAll);
        broker.kill();
        traffic.stop.store(true, Ordering::Relaxed);
        let collected = traffic.collect(&mut workload);
        loaded.and(collected).and(cut)?;
        rig.take_down()?;

        let data = rig.power_on()?;
        let mut broker = self.recipe.start(&data.join("broker"), self.cores)?;
        let toll = match broker.wait_ready(TOPIC, PARTITIONS) {
            Ok(mut connection) => {
                let checked = workload.check(&mut connection, true);
                Toll::of(&workload, checked)
            }
            Err(error) => Toll::unavailable(&workload, error),
        };
        broker.kill();
        rig.take_down()?;
        Ok(toll)
    }
}

impl Toll {
    fn of(workload: &Workload, checked: Result<(), String>) -> Self {
        let count = workload.ledger.count();
        let example = checked.err();
        Self {
            cuts: 1,
            acknowledged: count.acknowledged,
            lost: count.lost,
            unavailable: 0,
            wrong: u64::from(example.is_some() && count.lost == 0),
            example,
        }
    }

    fn unavailable(workload: &Workload, error: String) -> Self {
        let acknowledged = workload.acknowledged();
        Self {
            cuts: 1,
            acknowledged,
            lost: acknowledged,
            unavailable: 1,
            wrong: 0,
            example: Some(error),
        }
    }

    pub fn add(&mut self, other: Self) {
        self.cuts += other.cuts;
        self.acknowledged += other.acknowledged;
        self.lost += other.lost;
        self.unavailable += other.unavailable;
        self.wrong += other.wrong;
        self.example = self.example.take().or(other.example);
    }
}
