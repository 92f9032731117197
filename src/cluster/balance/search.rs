//! Finds a better replica list for one partition at a time.

use super::loads::{Loads, Measure, Shift, compare};
use super::protocol::Reason;
use super::survey::{Key, List, Model, Partition};
use crate::metadata::Metadata;

/// The number of least loaded hosts that are tried in place of each replica.
const DESTINATIONS_MAX: usize = 3;
/// Pairs of changes are tried only among so few partitions. More offer enough single changes.
pub(super) const PAIRED_PARTITIONS_MAX: usize = 500;
/// The number of partitions that are tried as the second of a pair.
const PARTNERS_MAX: usize = 32;
/// The work of rating one change, where looking at one host is 1.
const RATING_WORK: usize = 8;

/// The new list of one partition, and a second partition with its new list.
type Pair = (Vec<usize>, (Key, Vec<usize>));

/// What one sweep over all partitions looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sweep {
    /// Replaces the replicas that must leave.
    Removal,
    /// Replaces replicas that share a rack needlessly.
    Racks,
    Even(Measure, Pass),
}

/// The changes that a sweep accepts, from the most desirable to the last resort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    /// Like `Moderate`, if the change also spreads the leaders' bytes, or copies nothing.
    Preferred,
    /// Changes that push no node beyond its tolerance.
    Moderate,
    Any,
    /// Also changes that are useful only together with a second one.
    Pairs,
}

/// What the search remembers between partitions with the same list.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// A list and its alternatives, until the loads change.
    alternatives: Option<(List, Vec<Vec<usize>>)>,
    /// The last change of a list. Repeating it needs no further replica set.
    last: Option<(List, Vec<usize>)>,
    /// The last list whose racks could not be improved.
    settled: Option<List>,
    /// The work done so far, in units of roughly 30 ns.
    pub work: usize,
}

impl Search {
    pub fn begin_sweep(&mut self) {
        (self.alternatives, self.last, self.settled) = (None, None, None);
    }

    /// Changes a partition's list if that serves the sweep. Returns true if it did.
    pub fn visit(
        &mut self,
        model: &mut Model,
        metadata: &Metadata,
        key: Key,
        sweep: Sweep,
    ) -> bool {
        self.work += RATING_WORK;
        let it = &model.partitions[&key];
        let (list, second, reason) = match sweep {
            Sweep::Removal => (self.emptied(model, metadata, it), None, Reason::Removal),
            Sweep::Racks => (self.spread(model, metadata, it), None, Reason::Racks),
            Sweep::Even(measure, pass) => {
                let reason = match measure {
                    Measure::Bytes => Reason::Bytes,
                    Measure::Replicas => Reason::Replicas,
                    Measure::Leaders | Measure::LedBytes => Reason::Leaders,
                };
                let single = self.evened(model, metadata, it, measure, pass);
                let may_pair = single.is_none() && pass == Pass::Pairs;
                match may_pair.then(|| self.paired(model, metadata, it, measure)) {
                    Some(Some((first, second))) => (Some(first), Some(second), reason),
                    Some(None) | None => (single, None, reason),
                }
            }
        };
        let Some(list) = list else {
            return false;
        };
        let before = it.list.clone();
        model.change(key, &list, reason);
        if let Some((key, list)) = second {
            model.change(key, &list, reason);
        }
        (self.alternatives, self.last) = (None, Some((before, list)));
        true
    }

    /// Returns the last change, if it applies to this partition too.
    fn repetition(&self, model: &Model, it: &Partition) -> Option<Vec<usize>> {
        let (_, list) = self.last.as_ref().filter(|(from, _)| *from == it.list)?;
        can_take(&model.loads, it, list).then(|| list.clone())
    }

    /// Returns the list with the best successor at `position`, or with one that is nearly as good
    /// and gives a list that exists.
    fn replaced(
        &mut self,
        model: &Model,
        metadata: &Metadata,
        it: &Partition,
        list: &[usize],
        position: usize,
    ) -> Option<Vec<usize>> {
        self.work += model.loads.len() * RATING_WORK;
        let mut rest = list.to_vec();
        rest.remove(position);
        rest.retain(|host| !it.leaving.contains(host));
        let mut hosts = model.loads.successors(&rest, it.bytes);
        hosts.retain(|host| !list.contains(host));
        let best = *hosts.first()?;
        let is_close = |host: &&usize| model.loads.is_close(&rest, [best, **host], it.bytes);
        let replace = |host: &usize| with(list, position, *host);
        let close = hosts.iter().take_while(is_close).map(replace);
        let existing = close.filter(|list| model.lists.contains(&**list));
        let mut lists = existing.chain(hosts.iter().map(replace));
        lists.find(|list| model.is_possible(metadata, it, list))
    }

    fn emptied(
        &mut self,
        model: &Model,
        metadata: &Metadata,
        it: &Partition,
    ) -> Option<Vec<usize>> {
        let is_leaving = |host: &usize| it.leaving.contains(host);
        let mut list = it.list.to_vec();
        while let Some(position) = list.iter().position(is_leaving) {
            match self.replaced(model, metadata, it, &list, position) {
                Some(replaced) => list = replaced,
                None => break,
            }
        }
        (*list != *it.list).then_some(list)
    }

    fn spread(&mut self, model: &Model, metadata: &Metadata, it: &Partition) -> Option<Vec<usize>> {
        let loads = &model.loads;
        let position = loads.most_dispensable(&it.list);
        let shared = loads.in_rack(&it.list, *it.list.get(position)?);
        if shared < 2 || self.settled.as_ref() == Some(&it.list) {
            return None;
        }
        let is_better = |host: usize| loads.in_rack(&it.list, host) + 2 <= shared;
        self.work += loads.len();
        if !(0..loads.len()).any(|host| !it.list.contains(&host) && is_better(host)) {
            self.settled = Some(it.list.clone());
            return None;
        }
        let list = self.replaced(model, metadata, it, &it.list, position)?;
        is_better(list[position]).then_some(list)
    }

    /// Returns the lists that move load from one replica of a partition to a lighter host.
    fn alternatives(&mut self, model: &Model, it: &Partition, measure: Measure) -> Vec<Vec<usize>> {
        if (self.alternatives.as_ref()).is_none_or(|(list, _)| *list != it.list) {
            let lists = match measure {
                Measure::Bytes | Measure::Replicas => {
                    self.work += model.loads.len() * it.list.len();
                    replacements(&model.loads, &it.list, measure)
                }
                Measure::Leaders | Measure::LedBytes => reorderings(&model.loads, &it.list),
            };
            self.alternatives = Some((it.list.clone(), lists));
        }
        let all = self.alternatives.iter().flat_map(|(_, lists)| lists);
        let all = all.filter(|list| can_take(&model.loads, it, list));
        all.cloned().collect()
    }

    fn evened(
        &mut self,
        model: &Model,
        metadata: &Metadata,
        it: &Partition,
        measure: Measure,
        pass: Pass,
    ) -> Option<Vec<usize>> {
        if measure == Measure::Bytes && it.bytes == 0 {
            return None;
        }
        let (loads, mut lists) = (&model.loads, self.alternatives(model, it, measure));
        if pass <= Pass::Moderate {
            lists.extend(self.repetition(model, it));
        }
        self.work += lists.len() * RATING_WORK;
        let rate = |list: Vec<usize>| {
            let shift = Shift::default().with(it.bytes, &it.list, &list);
            let of_traffic = loads.gain(&shift, Measure::LedBytes);
            let is_preferred = match measure {
                Measure::Replicas => it.bytes == 0,
                Measure::Bytes | Measure::Leaders | Measure::LedBytes => of_traffic > 0.0,
            };
            let is_accepted = loads.is_useful(&shift, measure)
                && (pass > Pass::Preferred || is_preferred)
                && (pass > Pass::Moderate || loads.is_moderate(&shift, measure));
            let (exists, gain) = (model.lists.contains(&*list), loads.gain(&shift, measure));
            is_accepted.then_some(((of_traffic >= 0.0, exists, gain), list))
        };
        let mut rated: Vec<_> = lists.into_iter().filter_map(rate).collect();
        rated.sort_by(|one, other| compare(&other.0, &one.0));
        let mut lists = rated.into_iter().map(|(_, list)| list);
        lists.find(|list| model.is_possible(metadata, it, list))
    }

    /// Returns a change with a second one that relieves its destination: an exchange of two
    /// replicas, or a leadership that is passed on to a third node.
    fn paired(
        &mut self,
        model: &Model,
        metadata: &Metadata,
        it: &Partition,
        measure: Measure,
    ) -> Option<Pair> {
        let loads = &model.loads;
        for first in self.alternatives(model, it, measure) {
            let position = (0..first.len()).find(|at| first[*at] != it.list[*at])?;
            let (from, to) = (it.list[position], first[position]);
            let partners = model.partitions.iter();
            // Partitions of nearly one size would change places whenever the other is ahead.
            let partners = partners.filter(|(_, other)| match measure {
                Measure::Bytes => other.bytes < it.bytes - it.bytes / 10,
                _ => other.location != it.location,
            });
            let seconds = partners.flat_map(|(key, other)| {
                let lists = counterparts(loads, other, from, to, measure).into_iter();
                lists.map(move |list| (*key, other, list))
            });
            self.work += model.partitions.len() + PARTNERS_MAX * RATING_WORK;
            let shift = Shift::default().with(it.bytes, &it.list, &first);
            for (key, other, second) in seconds.take(PARTNERS_MAX) {
                let shift = shift.clone().with(other.bytes, &other.list, &second);
                if loads.is_useful(&shift, measure)
                    && model.is_possible(metadata, it, &first)
                    && model.is_possible(metadata, other, &second)
                {
                    return Some((first, (key, second)));
                }
            }
        }
        None
    }
}

fn with(list: &[usize], position: usize, host: usize) -> Vec<usize> {
    let mut list = list.to_vec();
    list[position] = host;
    list
}

fn led_by(list: &[usize], position: usize) -> Vec<usize> {
    let mut list = list.to_vec();
    list[..=position].rotate_right(1);
    list
}

fn can_take(loads: &Loads, it: &Partition, list: &[usize]) -> bool {
    let mut added = list.iter().filter(|host| !it.list.contains(host));
    added.all(|host| loads.can_take(*host, it.bytes))
}

fn replacements(loads: &Loads, list: &[usize], measure: Measure) -> Vec<Vec<usize>> {
    let mut lists = Vec::new();
    for (position, from) in list.iter().copied().enumerate() {
        let is_fit = |to: &usize| {
            loads.may_relieve(from, *to, measure)
                && loads.can_take(*to, u64::from(measure == Measure::Bytes))
                && !list.contains(to)
                && loads.keeps_spread(list, from, *to)
        };
        let mut hosts: Vec<usize> = (0..loads.len()).filter(is_fit).collect();
        let load = |host: &usize| loads.per_shard(*host, measure);
        hosts.sort_by(|one, other| compare(&load(one), &load(other)));
        // A large partition may be too much for the small hosts that come first.
        let surplus = |host: &usize| loads.surplus(*host, measure);
        let widest = hosts.iter().copied();
        let widest = widest.min_by(|one, other| compare(&surplus(one), &surplus(other)));
        hosts.truncate(DESTINATIONS_MAX);
        hosts.extend(widest.filter(|host| !hosts.contains(host)));
        lists.extend(hosts.into_iter().map(|to| with(list, position, to)));
    }
    lists
}

fn reorderings(loads: &Loads, list: &[usize]) -> Vec<Vec<usize>> {
    let is_fit = |at: &usize| loads.may_relieve(list[0], list[*at], Measure::Leaders);
    let positions = (1..list.len()).filter(is_fit);
    positions.map(|at| led_by(list, at)).collect()
}

/// Returns the lists with which `other` takes load off the host `to`, which gets some from `from`.
fn counterparts(
    loads: &Loads,
    other: &Partition,
    from: usize,
    to: usize,
    measure: Measure,
) -> Vec<Vec<usize>> {
    let list = &other.list;
    let Some(position) = list.iter().position(|host| *host == to) else {
        return Vec::new();
    };
    let may_return = !list.contains(&from)
        && loads.keeps_spread(list, to, from)
        && loads.can_take(from, other.bytes);
    match measure {
        Measure::Bytes if other.bytes > 0 && may_return => vec![with(list, position, from)],
        Measure::Leaders if position == 0 => (1..list.len()).map(|at| led_by(list, at)).collect(),
        Measure::Bytes | Measure::Replicas | Measure::Leaders | Measure::LedBytes => Vec::new(),
    }
}
