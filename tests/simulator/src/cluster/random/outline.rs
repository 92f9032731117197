//! What a run consists of: its nodes, features and faults. A seed draws an outline, and a stored
//! scenario spells one out. `Scenario` adds the details.

use std::collections::BTreeSet;

use super::faults::Fault;
use super::features::{FEATURES, Feature, stream};
use super::focus::Focus;
use super::scenario::pick;
use thalweg_base::random::Random;
use thalweg_base::scale::Limit;

/// How disks lose data in a run. Each kind leaves one good copy of every record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLoss {
    None,
    /// Bits flip in committed records on any replica, but in each record on one replica only.
    RecordBits,
    /// Bits flip anywhere on the disks of one node.
    AnyBits {
        node: usize,
    },
    /// Disks are emptied, or rolled back to an earlier state.
    Replaced,
}

#[derive(Clone, Debug)]
pub struct Outline {
    /// The number of shards of each broker.
    pub shards: Vec<u16>,
    pub disk_loss: DiskLoss,
    pub focus: Option<Focus>,
    /// The faults that come and go at random.
    pub faults: BTreeSet<Fault>,
    pub features: BTreeSet<Feature>,
    pub small_limits: BTreeSet<Limit>,
}

impl Outline {
    /// Creates an outline with these nodes and all faults, but without features or data loss.
    pub fn of(shards: &[u16]) -> Self {
        Self {
            shards: shards.to_vec(),
            disk_loss: DiskLoss::None,
            focus: None,
            faults: Fault::WEIGHTED.iter().copied().collect(),
            features: BTreeSet::new(),
            small_limits: BTreeSet::new(),
        }
    }

    /// Creates the smallest cluster that has the race of `focus`.
    pub fn focused(focus: Focus, random: &mut Random) -> Self {
        let outline = match focus {
            Focus::LateMetadata => Self::of(&[1; 5]),
            Focus::UnevenConnections => Self::of(&[3; 3]),
            Focus::DivergentLogs => Self::of(&[1; 3]),
            Focus::LateReturns => Self::of(&[1; 5]).losing(DiskLoss::Replaced),
            Focus::DamagedCompaction => {
                let node = random.below(3) as usize;
                let loss = pick(random, &[DiskLoss::RecordBits, DiskLoss::AnyBits { node }]);
                Self::of(&[1; 3]).losing(loss).with(&[Feature::Tombstones])
            }
            Focus::FewerShards => {
                Self::of(&vec![3; pick(random, &[3, 4])]).losing(DiskLoss::Replaced)
            }
        };
        let focus = Some(focus);
        Self { focus, ..outline }
    }

    /// Adds features, each of which the outline must allow.
    #[track_caller]
    pub fn with(mut self, features: &[Feature]) -> Self {
        for feature in features {
            assert!(feature.is_allowed_in(&self), "{feature:?} in {self:?}");
            self.features.insert(*feature);
        }
        self
    }

    pub fn with_small(mut self, limits: &[Limit]) -> Self {
        self.small_limits.extend(limits);
        self
    }

    /// Makes all limits small whose overflow gives up no guarantee.
    pub fn with_small_limits(self) -> Self {
        let mut limits = Limit::ALL.to_vec();
        limits.retain(|it| !Limit::TABLES.contains(it));
        self.with(&[Feature::FewParts]).with_small(&limits)
    }

    pub fn with_faults(self, faults: &[Fault]) -> Self {
        let faults = faults.iter().copied().collect();
        Self { faults, ..self }
    }

    pub fn losing(self, disk_loss: DiskLoss) -> Self {
        Self { disk_loss, ..self }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn draw(seed: u64) -> Self {
        let mut random = stream(seed, "outline");
        let mut outline = match Focus::draw(&mut random) {
            Some(focus) => Self::focused(focus, &mut random),
            None => Self::draw_nodes(&mut random),
        };
        // A fault that every run had would hide others.
        let is_drawn = |fault: &Fault| !stream(seed, &format!("fault {fault:?}")).one_in(4);
        outline.faults.retain(is_drawn);
        for (feature, percent) in FEATURES {
            let is_drawn = stream(seed, &format!("has {feature:?}")).below(100) < *percent;
            if is_drawn && feature.is_allowed_in(&outline) {
                outline.features.insert(*feature);
            }
        }
        if !outline.has(Feature::HugeBatch) {
            // A table that overflows excuses some violations, so few runs have one.
            let one_in = |limit| if Limit::TABLES.contains(limit) { 6 } else { 2 };
            let is_small = |limit| stream(seed, &format!("small {limit:?}")).one_in(one_in(limit));
            (outline.small_limits).extend(Limit::ALL.iter().filter(|limit| is_small(*limit)));
        }
        outline
    }

    fn draw_nodes(random: &mut Random) -> Self {
        let nodes = pick(random, &[1, 2, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 5, 6, 7]);
        let mut draw_shards = || pick(random, &[1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 4, 8]);
        // The largest clusters cost as much as several others, so they must be drawn twice.
        let max = Some(draw_shards()).filter(|max| nodes * max <= 16);
        let max = max.unwrap_or_else(draw_shards);
        let is_unequal = random.one_in(3);
        let shards = (0..nodes).map(|_| max - u64::from(is_unequal) * random.below(max));
        let shards = Vec::from_iter(shards.map(|it| it as u16));
        let node = random.below(nodes) as usize;
        let losses = [
            DiskLoss::None,
            DiskLoss::None,
            DiskLoss::None,
            DiskLoss::RecordBits,
            DiskLoss::AnyBits { node },
            DiskLoss::Replaced,
            DiskLoss::Replaced,
        ];
        let disk_loss = pick(random, &losses[..if nodes < 3 { 1 } else { losses.len() }]);
        Self::of(&shards).losing(disk_loss)
    }
}
