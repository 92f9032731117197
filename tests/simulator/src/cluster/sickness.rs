//! Makes a node slow in one of the ways in which machines fail without stopping.

use super::Cluster;
use super::random::scenario::pick;
use thalweg_base::condition::SlowCause;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_runtime::sim::{DiskSpeed, LinkLoss, LinkSpeed, Stalls};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// Each operation takes this many milliseconds.
    SlowDisk(u64),
    /// The disk stalls for 1 s in 3.
    StallingDisk,
    /// The disk transfers this many bytes a second.
    NarrowDisk(u64),
    /// The process is stopped for this many milliseconds, and then runs for 20.
    Throttled(u64),
    /// The process is stopped for 2.5 s in 5.
    Flapping,
    /// Its links lose this percentage of the packets.
    Lossy(u64),
    WrongMtu,
    /// Each link delivers this many bytes a second to the node.
    NarrowLink(u64),
}

impl Sickness {
    /// Draws a sickness. A narrow disk or link carries half of `bytes_per_second`.
    pub fn draw(random: &mut Random, bytes_per_second: u64) -> Self {
        let all = [
            Self::SlowDisk(pick(random, &[50, 100, 200])),
            Self::StallingDisk,
            Self::NarrowDisk(bytes_per_second / 2),
            Self::Throttled(pick(random, &[90, 200])),
            Self::Flapping,
            Self::Lossy(pick(random, &[10, 30])),
            Self::WrongMtu,
            Self::NarrowLink(bytes_per_second / 2),
        ];
        pick(random, &all)
    }

    pub fn cause(self) -> SlowCause {
        match self {
            Self::SlowDisk(_) | Self::StallingDisk | Self::NarrowDisk(_) => SlowCause::Disk,
            Self::Throttled(_) | Self::Flapping => SlowCause::Process,
            Self::Lossy(_) | Self::WrongMtu | Self::NarrowLink(_) => SlowCause::Network,
        }
    }
}

impl Cluster {
    /// `usual` gives the speed of a healthy link to the node.
    pub fn sicken(&mut self, node: usize, sickness: Sickness, usual: impl Fn(usize) -> LinkSpeed) {
        let since = self.net.now();
        let stalls = |length, period| {
            let [length, period] = [length, period].map(Span::millis);
            Some(Stalls {
                since,
                period,
                length,
            })
        };
        let (mut disk, mut loss) = (DiskSpeed::default(), LinkLoss::default());
        match sickness {
            Sickness::SlowDisk(ms) => disk.per_operation = Span::millis(ms),
            Sickness::StallingDisk => disk.stalls = stalls(1_000, 3_000),
            Sickness::NarrowDisk(rate) => disk.bytes_per_second = Some(rate),
            Sickness::Throttled(ms) => self.net.world(node).throttle = stalls(ms, ms + 20),
            Sickness::Flapping => self.net.world(node).throttle = stalls(2_500, 5_000),
            Sickness::Lossy(percent) => loss.percent = percent,
            Sickness::WrongMtu => loss.drops_full_segments = true,
            Sickness::NarrowLink(_) => {}
        }
        if sickness.cause() == SlowCause::Disk {
            self.set_disk_speed(node, Some(disk));
        }
        for other in (0..self.nodes).filter(|it| *it != node) {
            if let Sickness::NarrowLink(rate) = sickness {
                let bytes_per_second = Some(rate);
                (self.net).set_link(
                    other,
                    node,
                    LinkSpeed {
                        bytes_per_second,
                        ..usual(other)
                    },
                );
            } else if sickness.cause() == SlowCause::Network {
                (self.net.losses).extend([((other, node), loss), ((node, other), loss)]);
            }
        }
    }

    /// Ends any sickness of a node but a narrow link, whose usual speed only the caller knows.
    pub fn cure(&mut self, node: usize) {
        self.set_disk_speed(node, None);
        self.net.world(node).throttle = None;
        (self.net.losses).retain(|(from, to), _| *from != node && *to != node);
    }

    pub fn set_disk_speed(&mut self, node: usize, speed: Option<DiskSpeed>) {
        self.net.world(node).disks().for_each(|it| it.speed = speed);
    }

    /// Returns the nodes that any running node knows to be slow or demoted.
    pub fn named_nodes(&mut self) -> Vec<usize> {
        let nodes = 0..self.nodes;
        let is_named = |node: &usize| {
            (0..self.nodes).any(|observer| {
                let (known, node) = (self.metadata(observer), NodeId(*node as u16));
                known.is_some_and(|it| it.is_slow(node) || it.is_demoted(node))
            })
        };
        nodes.filter(is_named).collect()
    }
}
