//! A store that does not show the truth: it hides objects, or another one takes its place.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::run::Run;
use super::world::World;
use thalweg_runtime::sim::Bucket;

/// The objects that the bucket has lost for a while.
pub type Hidden = BTreeMap<String, Bytes>;

impl World {
    /// Removes the objects that `is_hidden` selects, except the identity, until `reveal`.
    pub fn hide(&mut self, mut is_hidden: impl FnMut(&str) -> bool) {
        let mut objects = self.bucket.objects();
        let selected =
            |key: &String, _: &mut Bytes| !key.starts_with("identity/") && is_hidden(key);
        self.hidden.extend(objects.extract_if(.., selected));
    }

    pub fn reveal(&mut self) {
        self.bucket.objects().append(&mut self.hidden);
    }

    /// Leads the requests of a node to `bucket`, without a restart.
    pub fn swap_store(&mut self, node: usize, bucket: &Bucket) {
        if let Some(store) = &mut self.cluster.net.world(node).store {
            store.bucket = bucket.clone();
        }
    }
}

impl Run {
    pub fn inject_lie(&mut self, node: usize) -> Option<&'static str> {
        // The first bucket that gets the identity object becomes the cluster's.
        if !self.store_lies || self.world.bucket.objects().len() < 2 {
            return None;
        }
        let (world, random) = (&mut self.world, &mut self.random);
        let what = match random.below(600) {
            0 => {
                world.hide(|_| true);
                "the store hides all objects"
            }
            1 => {
                world.hide(|_| random.one_in(3));
                "the store hides some objects"
            }
            2 | 3 => {
                world.set_all_store_faults(|it| it.short_listing = 2);
                "the store returns short listings"
            }
            4 | 5 => {
                world.swap_store(node, &Bucket::default());
                "its store is swapped for an empty one"
            }
            6..=8 => {
                self.end_lies();
                return Some("the store shows the truth");
            }
            // The next leader takes its rank and its log start from what is left.
            9 if world.cluster.is_up(node) => {
                world.hide(|_| true);
                world.cluster.kill(node);
                "the store hides all objects, and the node is killed"
            }
            _ => return None,
        };
        (self.clients.iter_mut()).for_each(|it| it.ledger.has_met_lies = true);
        Some(what)
    }

    pub fn end_lies(&mut self) {
        self.world.reveal();
        let bucket = self.world.bucket.clone();
        for node in (0..self.world.cluster.nodes).filter(|it| !self.misconfigured.contains(it)) {
            self.world.swap_store(node, &bucket);
        }
    }
}
