//! This crate as `thalweg::cli` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;
pub use thalweg_server::http::metrics;
pub use thalweg_server::machine::driver;
pub use thalweg_server::security;
pub use thalweg_server::settings::{self, listeners};
pub use thalweg_server::values::byte_count;

#[doc(hidden)]
#[deprecated = "moved to `base::address`"]
pub mod listen {
    pub use thalweg_base::address::HostPort;
}

pub mod bind {
    pub use thalweg_server::bind::*;
    pub use thalweg_server::sockets::{unavailable, with_retry};

    thalweg_base::renamed! {
        use patiently = thalweg_server::sockets::with_retry;
    }
}

pub mod config_file {
    pub use thalweg_server::config_file::*;

    thalweg_base::renamed! {
        use Manner = thalweg_server::config_file::KeyPolicy;
    }
}

pub mod coordinator {
    pub use crate::coordinator::*;

    thalweg_base::renamed! {
        use ask_each = crate::coordinator::call_each;
    }
}

pub mod data_dir {
    pub use thalweg_server::data_dir::*;

    thalweg_base::renamed! {
        use is_one = thalweg_server::data_dir::has_manifest;
    }
}

pub mod group {
    pub use crate::group::*;

    pub mod member {
        pub use crate::group::member::*;

        thalweg_base::renamed! {
            use Standing = thalweg_client::member::MemberStatus;
        }
    }

    pub mod offsets {
        pub use crate::group::offsets::*;

        thalweg_base::renamed! {
            type Identity = thalweg_client::member::GroupMember;
            type Places = crate::group::offsets::OffsetLookup;
        }
    }
}

pub mod peers {
    pub use thalweg_server::peers::*;

    /// Calls `resolve_for` with the flags of `serve`. `is_new` means that there is no data yet.
    pub fn resolve(
        options: &crate::arguments::Serve,
        broker: &thalweg_admin::BrokerConfig,
        (node, is_new): (Option<thalweg_base::NodeId>, bool),
        notes: &mut Vec<String>,
    ) -> Result<Option<PeerList>, crate::Failure> {
        let data = match is_new {
            true => DataDirState::New,
            false => DataDirState::Other,
        };
        resolve_for(broker, options.peers.is_some(), node, data, notes)
    }
}

pub mod paths {
    pub use crate::paths::*;

    thalweg_base::renamed! {
        use meant = crate::paths::expand;
    }
}

#[doc(hidden)]
#[deprecated = "renamed to `retry`"]
pub mod patience {
    pub use crate::retry::*;

    thalweg_base::renamed! {
        type Patience = crate::retry::RetryPolicy;
        use insist = crate::retry::with_retries;
    }
}

mod associated_items {
    use crate::Failure;
    use crate::client::Client;
    use crate::cluster::Cluster;
    use crate::cluster::Round;
    use crate::coordinator::Coordinator;
    use crate::group::offsets::OffsetLookup;
    use crate::retry::RetryPolicy;
    use kafka_protocol::protocol::Request;

    impl Client {
        thalweg_base::renamed! {
            fn connect_told(a: &str) -> Result<Self, Failure> = connect_advertised;
            fn tell[R: Request](self: &mut Self, a: &R) -> Result<(), Failure> = send_only;
        }
    }

    impl Cluster {
        thalweg_base::renamed! {
            fn look(self: &mut Self) = check_connection;
        }
    }

    impl Coordinator {
        thalweg_base::renamed! {
            fn ask[R: Request](
                self: &mut Self, a: &R, b: i16, c: impl Fn(&R::Response) -> i16
            ) -> Result<R::Response, Failure> = call;
            fn ask_once[R: Request](
                self: &mut Self, a: &R, b: i16, c: impl Fn(&R::Response) -> i16
            ) -> Result<R::Response, Failure> = call_once;
        }
    }

    impl OffsetLookup {
        thalweg_base::renamed! {
            fn ask(self: &mut Self, a: &mut Cluster, b: &mut Round) -> Result<(), Failure> = poll;
        }
    }

    impl RetryPolicy {
        thalweg_base::renamed! {
            fn is_tried(self: &Self) -> bool = is_retrying;
            fn went_well(self: &mut Self) = reset;
        }
    }
}
