//! This crate as `thalweg::cli` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

use thalweg_client::compat::installed;

pub use crate::*;
pub use thalweg_server::http::metrics;
pub use thalweg_server::machine::driver;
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
command!(consume, crate::arguments::Consume);
command!(elect, Elect);
command!(remove_node, RemoveNode);
command!(topic, crate::arguments::Topic);
command!(transaction, Transaction);
command!(user, User);
command!(verify, Verify);

pub mod produce {
    use crate::Failure;
    use crate::arguments::{Broker, Produce};

    pub fn run(options: &Produce) -> Result<u8, Failure> {
        crate::produce::run(options, &super::installed())
    }

    pub fn send_lines(broker: &Broker, topic: &str, lines: &[&str]) -> Result<(), Failure> {
        crate::produce::send_lines(&broker.admin(&super::installed()), topic, lines)
    }
}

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
        use std::collections::BTreeMap;

        use crate::Failure;
        use thalweg_client::member::MemberStatus;
        use thalweg_client::{Coordinator, Membership};

        /// A `Membership` that leaves its group on a signal.
        pub struct Member {
            membership: Membership,
            stopper: thalweg_runtime::real::Stopper,
            pub partitions: Vec<i32>,
        }

        impl Member {
            pub fn join(servers: &str, group: &str, topic: &str) -> Result<Self, Failure> {
                let mut membership = Membership::new(Coordinator::connect(servers, group)?, topic);
                Ok(Self {
                    stopper: crate::consume::leave_on_signal(&membership)?,
                    partitions: membership.join()?,
                    membership,
                })
            }

            pub fn rejoin(&mut self) -> Result<(), Failure> {
                self.membership.join().map(|it| self.partitions = it)
            }

            pub fn standing(&mut self) -> Result<MemberStatus, Failure> {
                self.membership.status()
            }

            pub fn committed(&mut self) -> Result<BTreeMap<i32, i64>, Failure> {
                self.membership.committed()
            }

            pub fn commit(&mut self, next: &BTreeMap<i32, i64>) -> Result<MemberStatus, Failure> {
                self.membership.commit(next)
            }

            pub fn is_to_end(&self) -> bool {
                self.stopper.is_requested()
            }

            pub fn leave(self) {
                self.membership.leave();
                self.stopper.end_by_signal();
            }
        }

        thalweg_base::renamed! {
            use Standing = thalweg_client::member::MemberStatus;
        }
    }

    pub mod offsets {
        use crate::{Failure, compat::installed};
        use thalweg_client::{Admin, Coordinator, member};

        pub use thalweg_client::{
            EARLIEST, LATEST, admin::groups::topics_of, offsets::OffsetLookup,
        };
        pub use thalweg_wire::membership::PartitionOf;

        type Offsets = std::collections::BTreeMap<PartitionOf, i64>;

        pub fn committed(coordinator: &mut Coordinator) -> Result<Offsets, Failure> {
            member::committed(coordinator, None)
        }

        pub fn commit(
            coordinator: &mut Coordinator,
            member: &member::GroupMember,
            offsets: &Offsets,
        ) -> Result<i16, Failure> {
            member.send_commit(coordinator, offsets.clone())
        }

        pub fn at(servers: &str, topic: &str, timestamp: i64) -> Result<Offsets, Failure> {
            Admin::new(&installed(), servers).offsets_at(topic, timestamp)
        }

        pub fn ends(servers: &str, topic: &str) -> Result<Offsets, Failure> {
            Admin::new(&installed(), servers).end_offsets(topic)
        }

        thalweg_base::renamed! {
            type Identity = thalweg_client::member::GroupMember;
            type Places = thalweg_client::offsets::OffsetLookup;
        }
    }
}

pub mod security {
    pub use thalweg_server::security::{CertificateCheck, check_certificates};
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
