//! This crate as `thalweg::cli` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

use thalweg_client::compat::installed;

pub use crate::*;
pub use thalweg_server::http::metrics;
pub use thalweg_server::machine::driver;
pub use thalweg_server::security;
pub use thalweg_server::settings::{self, listeners};
pub use thalweg_server::values::byte_count;

/// Exports a command's module with its released `run`, which uses the process-wide identity.
macro_rules! command {
    ($module:ident, $options:ty) => {
        pub mod $module {
            #[allow(unused_imports, reason = "a module may export nothing but `run`")]
            pub use crate::$module::*;

            pub fn run(options: &$options) -> Result<u8, crate::Failure> {
                crate::$module::run(options, &super::installed())
            }
        }
    };
}

command!(acl, AclCommand);
command!(balance, Balance);
command!(doctor, Doctor);
command!(elect, Elect);
command!(remove_node, RemoveNode);
command!(topic, crate::arguments::Topic);
command!(transaction, Transaction);
command!(user, User);

pub mod config {
    use crate::{Failure, arguments::Broker};

    pub use crate::config::*;
    pub use thalweg_client::admin::configs::Changes;

    pub fn run(command: &Config) -> Result<u8, Failure> {
        crate::config::run(command, &super::installed())
    }

    pub fn validate(of: &Resource, changes: Changes<'_>, broker: &Broker) -> Result<(), Failure> {
        (broker.admin(&super::installed())).validate_configs(of.selected(), changes)
    }

    pub fn alter(of: &Resource, changes: Changes<'_>, broker: &Broker) -> Result<(), Failure> {
        (broker.admin(&super::installed())).alter_configs(of.selected(), changes)
    }
}

pub mod status {
    use crate::{Failure, arguments::Broker};

    pub use crate::status::*;

    pub fn run(broker: &Broker) -> Result<u8, Failure> {
        let (check, wait) = (false, None);
        run_with(&HealthFlags { check, wait }, broker)
    }

    pub fn run_with(flags: &HealthFlags, broker: &Broker) -> Result<u8, Failure> {
        crate::status::run(flags, broker, &super::installed())
    }
}

pub mod top {
    pub use crate::top::*;

    pub fn run(top: Top) -> Result<(), crate::Failure> {
        crate::top::run(top, &super::installed())
    }
}

pub mod client {
    pub use thalweg_client::{Client, NEWEST, address_of, shown, text, waits};

    pub fn check(code: i16, message: Option<&str>, what: &str) -> Result<(), crate::Failure> {
        super::installed().check(code, message, what)
    }
}

pub mod cluster {
    pub use thalweg_client::{Cluster, METADATA_AGE_MAX, Round};
}

pub mod retry {
    use crate::Failure;

    pub use thalweg_client::RetryPolicy;

    pub fn with_retries<T>(attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
        RetryPolicy::default().run(attempt)
    }
}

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
    use crate::{Client, Failure};

    pub use thalweg_client::Coordinator;

    pub fn call_each<R: thalweg_wire::client::Message>(
        servers: &str,
        request: &R,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<impl Iterator<Item = Result<(Client, R::Response), Failure>>, Failure> {
        super::installed().call_each(servers, request, code_of)
    }

    thalweg_base::renamed! {
        use ask_each = self::call_each;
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

    pub fn run(command: &Group) -> Result<u8, crate::Failure> {
        crate::group::run(command, &super::installed())
    }

    impl Reset {
        pub fn run(&self) -> Result<(), crate::Failure> {
            self.run_as(&super::installed())
        }
    }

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
    pub use super::retry::*;

    thalweg_base::renamed! {
        type Patience = super::retry::RetryPolicy;
        use insist = super::retry::with_retries;
    }
}

mod associated_items {
    use crate::Failure;
    use crate::cluster::Cluster;
    use crate::cluster::Round;
    use crate::group::offsets::OffsetLookup;

    impl OffsetLookup {
        thalweg_base::renamed! {
            fn ask(self: &mut Self, a: &mut Cluster, b: &mut Round) -> Result<(), Failure> = poll;
        }
    }
}
