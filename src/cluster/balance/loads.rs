//! The load and the fair share of each node, and the choice of nodes for a replica.
//!
//! A node is named by its index among the hosts, so that the command line can use broker ids.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use thalweg_base::scale::Limit;

/// A load within this fraction of its share needs no further move. Balancing begins only at twice
/// the distance, so that sizes which drift do not cause a move at each check.
const TOLERANCE: f64 = 0.05;
/// A move must still be useful if its partition were this much larger. The opposite move is then
/// useful only after a change of half the partition's size.
const SIZE_MARGIN: f64 = 1.25;

/// A node as the choice of replicas sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The node's size, which determines its share.
    pub shards: usize,
    /// `broker.rack`. As in Kafka, the nodes without one form a rack together.
    pub rack: Option<String>,
    /// Whether the node may get replicas now.
    pub is_available: bool,
    /// The bytes that it may still get, if its free disk space is known.
    pub free_bytes: Option<u64>,
}

/// What is spread over the nodes. A later measure is never improved at the cost of an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Measure {
    Bytes,
    Replicas,
    Leaders,
    /// The bytes of the partitions that a node leads, as an estimate of its traffic. It only
    /// chooses among moves that are made for another measure.
    LedBytes,
}

/// One number for each `Measure`.
type Amounts = [f64; 4];

/// The change of each node's load that some new replica lists would cause.
#[derive(Clone, Debug, Default)]
pub(super) struct Shift(Vec<(usize, Amounts)>);

impl Shift {
    /// Adds the change of a partition's replica list.
    pub fn with(mut self, bytes: u64, from: &[usize], to: &[usize]) -> Self {
        for (list, sign) in [(from, -1.0), (to, 1.0)] {
            for (position, host) in list.iter().enumerate() {
                let found = self.0.iter().position(|(other, _)| other == host);
                let at = found.unwrap_or_else(|| {
                    self.0.push((*host, Amounts::default()));
                    self.0.len() - 1
                });
                let (bytes, leads) = (bytes as f64, f64::from(position == 0));
                let amounts = [bytes, 1.0, leads, leads * bytes];
                for (sum, amount) in self.0[at].1.iter_mut().zip(amounts) {
                    *sum += sign * amount;
                }
            }
        }
        self
    }

    /// Returns the nodes whose load changes by this measure, with the change.
    fn of(&self, measure: Measure) -> impl Iterator<Item = (usize, f64)> + '_ {
        let all = self.0.iter();
        let all = all.map(move |(host, amounts)| (*host, amounts[measure as usize]));
        all.filter(|(_, change)| *change != 0.0)
    }
}

/// The replicas, bytes and preferred leaders of each node.
#[derive(Clone, Debug)]
pub struct Loads {
    hosts: Vec<Host>,
    /// A number for the rack of each host.
    racks: Vec<usize>,
    loads: Vec<Amounts>,
    totals: Amounts,
    /// The hosts whose bytes have been more than twice the tolerance from their shares.
    outliers: Vec<bool>,
    /// The hosts that get no replica, however small, but still have their shares.
    closed: Vec<bool>,
    /// The shards of all available hosts.
    shards: f64,
}

impl Loads {
    /// Creates hosts without any replica.
    pub fn new(hosts: Vec<Host>) -> Self {
        let mut numbers = BTreeMap::new();
        let number =
            |(index, host): (usize, &Host)| *numbers.entry(host.rack.clone()).or_insert(index);
        let available = hosts.iter().filter(|host| host.is_available);
        Self {
            racks: hosts.iter().enumerate().map(number).collect(),
            loads: vec![Amounts::default(); hosts.len()],
            totals: Amounts::default(),
            outliers: vec![false; hosts.len()],
            closed: vec![false; hosts.len()],
            shards: available.map(|it| it.shards).sum::<usize>().max(1) as f64,
            hosts,
        }
    }

    /// Counts an existing partition.
    pub fn add(&mut self, list: &[usize], bytes: u64) {
        self.count(&Shift::default().with(bytes, &[], list));
    }

    /// Changes the replica list of a partition that is counted.
    pub fn change(&mut self, bytes: u64, from: &[usize], to: &[usize]) {
        self.count(&Shift::default().with(bytes, from, to));
        for host in to.iter().filter(|host| !from.contains(host)) {
            self.reserve(*host, bytes);
        }
    }

    /// Takes the size of a new replica from a host's free space.
    pub(super) fn reserve(&mut self, host: usize, bytes: u64) {
        let free = &mut self.hosts[host].free_bytes;
        *free = free.map(|free| free.saturating_sub(bytes));
    }

    /// Gives a host no further replica. It may still get leaderships.
    pub(super) fn close(&mut self, host: usize) {
        self.closed[host] = true;
    }

    fn count(&mut self, shift: &Shift) {
        for (host, amounts) in &shift.0 {
            for (measure, amount) in amounts.iter().enumerate() {
                self.loads[*host][measure] += amount;
                self.totals[measure] += amount;
            }
        }
    }

    /// Returns the hosts that can add a replica to `list`, the best first: those in the racks with
    /// the fewest of its replicas, and among them the least loaded for their size.
    pub fn successors(&self, list: &[usize], bytes: u64) -> Vec<usize> {
        let free = (0..self.len()).filter(|it| !list.contains(it) && self.can_take(*it, bytes));
        let key = |host: usize| (self.rank(list, host, bytes), host);
        let mut keyed: Vec<_> = free.map(key).collect();
        keyed.sort_by(compare);
        keyed.into_iter().map(|(_, host)| host).collect()
    }

    /// Returns the replicas in a host's rack, and its bytes and replicas per shard with one more.
    fn rank(&self, list: &[usize], host: usize, bytes: u64) -> (usize, f64, f64) {
        let after = |measure, added| (self.load(host, measure) + added) / self.size(host);
        let by_bytes = after(Measure::Bytes, bytes as f64) * f64::from(bytes > 0);
        let in_rack = self.in_rack(list, host);
        (in_rack, by_bytes, after(Measure::Replicas, 1.0))
    }

    /// Returns true if `other` is as good a successor as `best`, within the tolerance.
    pub(super) fn is_close(&self, list: &[usize], [best, other]: [usize; 2], bytes: u64) -> bool {
        let [best, other] = [best, other].map(|host| match self.rank(list, host, bytes) {
            (in_rack, _, replicas) if bytes == 0 => (in_rack, replicas),
            (in_rack, bytes, _) => (in_rack, bytes),
        });
        other.0 == best.0 && other.1 <= best.1 * (1.0 + TOLERANCE)
    }

    /// Returns the position of the replica that a list can best do without: one in its most used
    /// rack, a follower if possible, and then the one on the most loaded host.
    pub fn most_dispensable(&self, list: &[usize]) -> usize {
        let key = |position: usize| {
            let load = |measure| self.per_shard(list[position], measure);
            let in_rack = self.in_rack(list, list[position]);
            let loads = (load(Measure::Bytes), load(Measure::Replicas));
            (in_rack, position > 0, loads, position)
        };
        let most = (0..list.len()).map(key).max_by(compare);
        most.map_or(0, |(.., position)| position)
    }

    /// Returns the position of the replica whose host leads the fewest partitions for its size.
    pub fn best_leader(&self, list: &[usize]) -> usize {
        let key = |(position, host): (usize, &usize)| {
            let led = self.load(*host, Measure::Leaders) + f64::from(position > 0);
            (led / self.size(*host), position)
        };
        let least = list.iter().enumerate().map(key).min_by(compare);
        least.map_or(0, |(_, position)| position)
    }

    pub(super) fn len(&self) -> usize {
        self.hosts.len()
    }

    pub(super) fn can_take(&self, host: usize, bytes: u64) -> bool {
        let (is_closed, host) = (self.closed[host], &self.hosts[host]);
        host.is_available && !is_closed && host.free_bytes.is_none_or(|free| bytes <= free)
    }

    pub(super) fn has_racks(&self) -> bool {
        self.racks.iter().any(|rack| *rack != 0)
    }

    /// Counts the replicas of a list in the rack of `host`.
    pub(super) fn in_rack(&self, list: &[usize], host: usize) -> usize {
        let is_near = |other: &&usize| self.racks[**other] == self.racks[host];
        list.iter().filter(is_near).count()
    }

    /// Returns true if the list is spread over the racks no worse with `to` in place of `from`.
    pub(super) fn keeps_spread(&self, list: &[usize], from: usize, to: usize) -> bool {
        self.racks[from] == self.racks[to] || self.in_rack(list, to) < self.in_rack(list, from)
    }

    pub(super) fn size(&self, host: usize) -> f64 {
        self.hosts[host].shards.max(1) as f64
    }

    pub(super) fn load(&self, host: usize, measure: Measure) -> f64 {
        self.loads[host][measure as usize]
    }

    pub(super) fn per_shard(&self, host: usize, measure: Measure) -> f64 {
        self.load(host, measure) / self.size(host)
    }

    fn share(&self, host: usize, measure: Measure) -> f64 {
        self.totals[measure as usize] * self.size(host) / self.shards
    }

    /// Returns a host's load minus its share.
    pub(super) fn surplus(&self, host: usize, measure: Measure) -> f64 {
        self.load(host, measure) - self.share(host, measure)
    }

    /// Returns how far a host's load may be from its share.
    pub(super) fn tolerance(&self, host: usize, measure: Measure) -> f64 {
        let least = match measure {
            Measure::Bytes | Measure::LedBytes => {
                Limit::BalanceTolerance.scaled_in_tests(256.0 * 1024.0, 1024.0)
            }
            Measure::Replicas | Measure::Leaders => 0.0,
        };
        (self.share(host, measure) * TOLERANCE).max(least)
    }

    /// Returns true if an available host's load differs from its share by more than `tolerances`
    /// times its tolerance: 1 for the 5 % at which balancing ends, 2 for the 10 % that starts it.
    pub(super) fn is_uneven(&self, measure: Measure, tolerances: f64) -> bool {
        let mut hosts = (0..self.len()).filter(|it| self.hosts[*it].is_available);
        hosts.any(|it| self.surplus(it, measure).abs() > tolerances * self.tolerance(it, measure))
    }

    /// Marks the hosts for whose sake bytes may move from now on.
    pub(super) fn mark_outliers(&mut self) {
        for host in 0..self.len() {
            let distance = self.surplus(host, Measure::Bytes).abs();
            self.outliers[host] |= distance > 2.0 * self.tolerance(host, Measure::Bytes);
        }
    }

    /// Returns true if moving load between these hosts may be useful. Sizes change all the time, so
    /// bytes move only from or to an outlier, and not between hosts with nearly the same load.
    pub(super) fn may_relieve(&self, from: usize, to: usize, measure: Measure) -> bool {
        let is_exact = measure != Measure::Bytes;
        let is_off = |host: usize, sign: f64| {
            sign * self.surplus(host, measure) > self.tolerance(host, measure)
        };
        let needs = |host: usize, sign| (is_exact || self.outliers[host]) && is_off(host, sign);
        let gap = match is_exact {
            true => 0.0,
            // Neither host can reach its share, so they would be compared at every check.
            false if is_off(to, 1.0) || is_off(from, -1.0) => 3.0 * TOLERANCE,
            false => TOLERANCE,
        };
        let is_lighter = self.per_shard(to, measure) < self.per_shard(from, measure) * (1.0 - gap);
        is_lighter && (needs(from, 1.0) || needs(to, -1.0))
    }

    /// Returns true if no host ends up beyond its tolerance in the direction of its change.
    pub(super) fn is_moderate(&self, shift: &Shift, measure: Measure) -> bool {
        shift.of(measure).all(|(host, change)| {
            let after = self.surplus(host, measure) + change;
            after * change.signum() <= self.tolerance(host, measure)
        })
    }

    /// Returns by how much a shift lowers the sum of the squared distances beyond the tolerances.
    pub(super) fn gain(&self, shift: &Shift, measure: Measure) -> f64 {
        self.scaled_gain(shift, measure, 1.0)
    }

    fn scaled_gain(&self, shift: &Shift, measure: Measure, scale: f64) -> f64 {
        let (mut before, mut after) = (0.0, 0.0);
        for (host, change) in shift.of(measure) {
            let cost = |surplus: f64| {
                let excess = (surplus.abs() - self.tolerance(host, measure)).max(0.0);
                excess * excess / self.size(host)
            };
            before += cost(self.surplus(host, measure));
            after += cost(self.surplus(host, measure) + change * scale);
        }
        let is_rounding = (before - after).abs() <= before * 1e-12;
        if is_rounding { 0.0 } else { before - after }
    }

    /// Returns true if a shift improves this measure, and worsens no earlier one. The sums of
    /// `gain` then fall in lexicographic order, so a series of such shifts ends, and never returns.
    pub(super) fn is_useful(&self, shift: &Shift, measure: Measure) -> bool {
        let scale = match measure {
            Measure::Bytes => SIZE_MARGIN,
            Measure::Replicas | Measure::Leaders | Measure::LedBytes => 1.0,
        };
        let mut earlier = [Measure::Bytes, Measure::Replicas].into_iter();
        self.scaled_gain(shift, measure, scale) > 0.0
            && earlier.all(|it| it >= measure || self.is_harmless(shift, it))
    }

    /// Returns true if no host ends up further beyond its tolerance than it was.
    fn is_harmless(&self, shift: &Shift, measure: Measure) -> bool {
        shift.of(measure).all(|(host, change)| {
            let (surplus, tolerance) = (self.surplus(host, measure), self.tolerance(host, measure));
            (surplus + change).abs() <= surplus.abs().max(tolerance)
        })
    }
}

/// Orders keys that contain loads, none of which is NaN.
pub(super) fn compare<T: PartialOrd>(one: &T, other: &T) -> Ordering {
    one.partial_cmp(other).unwrap_or(Ordering::Equal)
}
