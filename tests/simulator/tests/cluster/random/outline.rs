//! Tests of the outlines that seeds draw.

use std::collections::BTreeSet;

use super::features::{FEATURES, Feature};
use super::focus::Focus;
pub use simulator::cluster::random::outline::*;
use thalweg_base::scale::Limit;

#[test]
fn seeds_of_any_size_draw_every_feature_and_every_focus() {
    for first in [0, 1_800_000_000, u64::MAX - 2_000] {
        let outlines = Vec::from_iter((first..first + 2_000).map(Outline::draw));

        for (feature, _) in FEATURES {
            let count = outlines.iter().filter(|it| it.has(*feature)).count();
            assert!((10..1_900).contains(&count), "{first}: {count} {feature:?}");
        }
        for focus in Focus::ALL {
            assert!(outlines.iter().any(|it| it.focus == Some(focus)));
        }
    }
}

#[test]
fn any_two_features_that_allow_each_other_are_drawn_together() {
    let outlines = Vec::from_iter((0..50_000).map(Outline::draw));
    // Dead nodes are drawn with balancing, wherever there is a fourth node.
    let needed = |feature| match feature {
        Feature::DeadNodes => Feature::Balancing,
        other => other,
    };

    for (index, (first, _)) in FEATURES.iter().enumerate() {
        let outline = Outline::of(&[1; 3]).with(&[needed(*first)]);
        for (second, _) in &FEATURES[index + 1..] {
            let is_drawn = outlines.iter().any(|it| it.has(*first) && it.has(*second));
            let lacks_node = (*first, *second) == (Feature::HugeBatch, Feature::DeadNodes);
            let is_allowed = needed(*second).is_allowed_in(&outline) && !lacks_node;
            assert_eq!(is_drawn, is_allowed, "{first:?} and {second:?}");
        }
    }
}

#[test]
fn each_limit_is_drawn_with_and_without_any_other() {
    let outlines = Vec::from_iter((0..1_000).map(Outline::draw));

    for first in Limit::ALL {
        for second in Limit::ALL.iter().filter(|it| *it != first) {
            let small = outlines.iter().filter(|it| it.small_limits.contains(first));
            let with_second = BTreeSet::from_iter(small.map(|it| it.small_limits.contains(second)));
            assert_eq!(with_second.len(), 2, "{first:?} and {second:?}");
        }
    }
}
