//! This crate as `thalweg::admin` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

pub mod group_config {
    pub use crate::group_config::*;

    thalweg_base::renamed! {
        use Begin = crate::group_config::ShareOffsetReset;
    }
}

pub mod replicas {
    pub use crate::replicas::*;

    thalweg_base::renamed! {
        use Several = crate::replicas::PlacementContext;
    }
}

mod associated_items {
    use crate::AdminError;
    use crate::replicas::PlacementContext;
    use thalweg_base::NodeId;
    use thalweg_cluster::Placement;
    use thalweg_cluster::Replicas;
    use thalweg_wire::messages::BrokerId;

    impl PlacementContext<'_> {
        thalweg_base::renamed! {
            fn by_default(self: Self, a: bool) -> Replicas = default_replicas;
            fn named(self: Self, a: &[BrokerId]) -> Result<Vec<NodeId>, AdminError> = resolve_nodes;
            fn usual(self: Self, a: bool) -> Placement = default_placement;
        }
    }
}
