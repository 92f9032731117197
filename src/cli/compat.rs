//! This crate as `thalweg::cli` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

#[doc(hidden)]
#[deprecated = "moved to `base::address`"]
pub mod listen {
    pub use thalweg_base::address::HostPort;
}

pub mod bind {
    pub use crate::bind::*;

    thalweg_base::renamed! {
        use patiently = crate::bind::with_retry;
    }
}

pub mod config_file {
    pub use crate::config_file::*;

    thalweg_base::renamed! {
        use Manner = crate::config_file::KeyPolicy;
    }
}

pub mod coordinator {
    pub use crate::coordinator::*;

    thalweg_base::renamed! {
        use ask_each = crate::coordinator::call_each;
    }
}

pub mod data_dir {
    pub use crate::data_dir::*;

    thalweg_base::renamed! {
        use is_one = crate::data_dir::has_manifest;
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
    use crate::config_file::KeyPolicy;
    use crate::config_file::KeyPositions;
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

    impl KeyPolicy {
        thalweg_base::renamed! {
            const Own: Self = Toml;
        }
    }

    impl KeyPositions {
        thalweg_base::renamed! {
            fn tell[T](
                self: &Self, a: &[&str], b: Result<T, Failure>
            ) -> Result<T, Failure> = annotate;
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
