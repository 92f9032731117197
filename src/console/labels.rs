//! Decides which names get series of their own, so that the number of series is bounded.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::WallMs;

/// How long a name keeps its series without activity when another name needs them. Were it short,
/// counters would appear and disappear.
const IDLE_MS: i64 = 3_600_000;

/// The names that have series of their own. All others are folded into the overflow series.
#[derive(Debug)]
pub(super) struct Labels<K> {
    max: usize,
    /// When each name was last active, if ever.
    active_at: BTreeMap<K, Option<WallMs>>,
    /// The same pairs, the name that has been idle longest first.
    by_activity: BTreeSet<(Option<WallMs>, K)>,
}

impl<K: Clone + Ord> Labels<K> {
    pub fn new(max: usize) -> Self {
        Self {
            max,
            active_at: BTreeMap::new(),
            by_activity: BTreeSet::new(),
        }
    }

    pub fn contains(&self, name: &K) -> bool {
        self.active_at.contains_key(name)
    }

    /// Gives `name` series while some are free. If it is active, it may also take those of an idle
    /// name, which is returned.
    pub fn admit(&mut self, name: &K, active_at: Option<WallMs>) -> Option<K> {
        let mut evicted = None;
        if self.contains(name) {
            active_at?;
            self.remove(name);
        } else if self.active_at.len() >= self.max {
            let now = active_at?;
            let (since, idlest) = self.by_activity.first()?.clone();
            if since.is_some_and(|since| now.0.saturating_sub(since.0) < IDLE_MS) {
                return None;
            }
            self.remove(&idlest);
            evicted = Some(idlest);
        }
        self.active_at.insert(name.clone(), active_at);
        self.by_activity.insert((active_at, name.clone()));
        evicted
    }

    pub fn remove(&mut self, name: &K) {
        if let Some((name, at)) = self.active_at.remove_entry(name) {
            self.by_activity.remove(&(at, name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_series_until_it_has_been_idle_for_an_hour() {
        let mut labels = Labels::new(2);
        labels.admit(&"a", Some(WallMs(0)));
        labels.admit(&"b", Some(WallMs(0)));
        labels.admit(&"a", Some(WallMs(5)));

        assert_eq!(labels.admit(&"c", Some(WallMs(IDLE_MS - 1))), None);
        assert!(!labels.contains(&"c"));
        assert_eq!(labels.admit(&"c", Some(WallMs(IDLE_MS))), Some("b"));
        assert_eq!(labels.admit(&"b", Some(WallMs(IDLE_MS))), None);
        assert_eq!(
            ["a", "b", "c"].map(|it| labels.contains(&it)),
            [true, false, true]
        );
    }

    #[test]
    fn only_an_active_name_takes_the_series_of_one_that_was_never_active() {
        let mut labels = Labels::new(1);
        labels.admit(&"a", None);

        assert_eq!(labels.admit(&"b", None), None);
        assert_eq!(labels.admit(&"b", Some(WallMs(0))), Some("a"));
    }
}
