//! Decides whether a copy would be readable by more users than its source.
//!
//! Copying the ACLs is not enough for that. The best protected topics have no ACL at all, and what
//! that means is a setting of each cluster. So a copy is made only if the target enforces ACLs on
//! it, or if the source is known to let everyone read the topic too.

use std::collections::{BTreeMap, BTreeSet};

use super::{Grant, Grants, remove_uncopied};
use crate::network::Side;
use crate::routing::{Client, Topology};
use crate::tasks::{about, is_unsupported, some_of};
use thalweg_access::acl::{ALLOW_EVERYONE, LOG_ONLY, Operation, Permission, ResourceType};
use thalweg_base::failure::Failure;

/// Whom a cluster lets read a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Everyone.
    NoAuthorizer,
    /// Everyone, because denials are only logged.
    LogOnly,
    /// Those whom the topic's ACLs allow, and everyone if it has none.
    OpenWithoutAcl,
    /// Those whom the topic's ACLs allow, and the super users.
    DeniedWithoutAcl,
    /// The cluster does not show the settings of its authorizer, as Kafka and Thalweg 0.6.0 do not,
    /// or not even whether it has one.
    Unknown,
}

#[derive(Clone, Debug)]
struct Protection {
    rule: Rule,
    acls: Grants,
    /// Whether the mirror has had to log in there.
    has_login: bool,
}

/// How both clusters protect their topics.
#[derive(Clone, Debug)]
pub struct Readers {
    source: Protection,
    target: Protection,
    /// The ACLs that the target has once the mirror has followed the source's.
    followed: Vec<Grant>,
}

/// Why more users could read a copy than its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Exposure {
    NoAuthorizer,
    LogOnly,
    NoAcl,
    UnknownTarget,
    NoLogin,
}

impl Readers {
    /// Reads both clusters, or returns `None` if the source has no protection that the target
    /// could lack. `created` has the ACLs that mirrors have copied.
    pub async fn read(
        [source, target]: [&mut Client<'_>; 2],
        [source_view, target_view]: [&Topology; 2],
        created: &BTreeSet<Grant>,
    ) -> Result<Option<Self>, Failure> {
        let lacks_login = !target.context.net.has_login(Side::Target);
        let source = Protection::read(source, source_view).await?;
        if source.rule == Rule::NoAuthorizer && !(source.has_login && lacks_login) {
            return Ok(None);
        }
        let target = Protection::read(target, target_view).await?;
        Ok(Some(Self::new(source, target, created)))
    }

    fn new(source: Protection, target: Protection, created: &BTreeSet<Grant>) -> Self {
        let mut copied = source.acls.clone();
        remove_uncopied(&mut copied, created);
        let local = target.acls.keys().filter(|it| !created.contains(it));
        let followed = local.cloned().chain(copied.into_keys()).collect();
        Self {
            source,
            target,
            followed,
        }
    }

    /// Returns the ACLs of the source and of the target, if both have an authorizer.
    pub fn acls(&self) -> Option<[&Grants; 2]> {
        let sides = [&self.source, &self.target];
        let has_authorizers = sides.iter().all(|it| it.rule != Rule::NoAuthorizer);
        has_authorizers.then(|| sides.map(|it| &it.acls))
    }

    /// Returns why a topic must not be copied, if so.
    pub fn obstacle_to(&self, topic: &str) -> Option<Failure> {
        self.exposure(topic).map(Exposure::failure)
    }

    /// Returns one failure for each reason why some of these topics must not be copied.
    pub fn obstacles<'a>(&self, topics: impl IntoIterator<Item = &'a str>) -> Vec<Failure> {
        let mut exposed = BTreeMap::<Exposure, Vec<&str>>::new();
        for topic in topics {
            if let Some(exposure) = self.exposure(topic) {
                exposed.entry(exposure).or_default().push(topic);
            }
        }
        let failures = exposed.into_iter();
        Vec::from_iter(failures.map(|(why, topics)| about(some_of(topics), why.failure())))
    }

    fn exposure(&self, topic: &str) -> Option<Exposure> {
        let (source, target) = (&self.source, &self.target);
        let covers = |it: &Grant| it.covers(ResourceType::Topic, topic);
        let open_because = match target.rule {
            Rule::DeniedWithoutAcl => return None,
            Rule::OpenWithoutAcl if self.followed.iter().any(covers) => return None,
            // Even if the topic is open today, the source's next ACL could not follow.
            Rule::NoAuthorizer if source.rule != Rule::NoAuthorizer => {
                return Some(Exposure::NoAuthorizer);
            }
            Rule::NoAuthorizer => Exposure::NoAuthorizer,
            Rule::LogOnly => Exposure::LogOnly,
            Rule::OpenWithoutAcl => Exposure::NoAcl,
            Rule::Unknown => Exposure::UnknownTarget,
        };
        if !source.lets_every_user_read(topic) {
            return Some(open_because);
        }
        (source.has_login && !target.has_login).then_some(Exposure::NoLogin)
    }
}

impl Protection {
    async fn read(client: &mut Client<'_>, topology: &Topology) -> Result<Self, Failure> {
        let (rule, acls) = match client.describe_acls().await {
            Err(failure) if is_unsupported(&failure) => (Rule::Unknown, Vec::new()),
            Err(failure) => return Err(failure),
            Ok(None) => (Rule::NoAuthorizer, Vec::new()),
            Ok(Some(acls)) => (Rule::of_authorizer(client, topology).await?, acls),
        };
        Ok(Self {
            rule,
            acls: Grants::from_iter(acls.into_iter().map(|acl| (Grant::Acl(acl), 0.0))),
            has_login: client.context.net.has_login(client.side),
        })
    }

    /// Returns true if it is known that every user may read the topic.
    fn lets_every_user_read(&self, topic: &str) -> bool {
        let covering = (self.acls.keys()).filter(|it| it.covers(ResourceType::Topic, topic));
        let mut covering = covering.filter_map(Grant::acl).peekable();
        match self.rule {
            Rule::NoAuthorizer | Rule::LogOnly => return true,
            Rule::OpenWithoutAcl if covering.peek().is_none() => return true,
            Rule::OpenWithoutAcl | Rule::DeniedWithoutAcl | Rule::Unknown => {}
        }
        let mut is_allowed = false;
        for acl in covering.filter(|it| matches!(it.operation, Operation::Read | Operation::All)) {
            if acl.permission == Permission::Deny {
                return false;
            }
            is_allowed |= (&*acl.principal, &*acl.host) == ("User:*", "*");
        }
        is_allowed
    }
}

impl Rule {
    async fn of_authorizer(client: &Client<'_>, topology: &Topology) -> Result<Self, Failure> {
        let keys = [LOG_ONLY, ALLOW_EVERYONE];
        let values = match client.broker_configs(topology, &keys).await {
            // The source's settings can only show that a topic is open, which is rarely needed.
            Err(failure) if client.side == Side::Source && !failure.is_retriable() => {
                return Ok(Self::Unknown);
            }
            values => values?,
        };
        Ok(match keys.map(|key| values.get(key)?.parse().ok()) {
            [Some(true), _] => Self::LogOnly,
            [Some(false), Some(true)] => Self::OpenWithoutAcl,
            [Some(false), Some(false)] => Self::DeniedWithoutAcl,
            _ => Self::Unknown,
        })
    }
}

impl Exposure {
    fn failure(self) -> Failure {
        let why = match self {
            Self::NoAuthorizer => "the target has no authorizer; set authorizer.class.name there",
            Self::LogOnly => "the target only logs denials; set authorizer.log.only=false there",
            Self::NoAcl => {
                "no ACL covers the copy, and the target has allow.everyone.if.no.acl.found=true; \
                 set that to false, or name the readers there with `thalweg acl grant`"
            }
            Self::UnknownTarget => {
                "the target does not show how it enforces ACLs; upgrade its nodes first"
            }
            Self::NoLogin => {
                "the target needs no login, unlike the source; secure it, and give --to-config"
            }
        };
        Failure::failed(format!(
            "more users might read the copy than the original, because {why}, or accept that with \
             --skip acls"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::for_everyone;
    use super::*;

    fn exposure(source: Rule, acls: &[(Permission, Operation)], target: Rule) -> Option<Exposure> {
        let side = |rule, acls| Protection {
            rule,
            acls,
            has_login: true,
        };
        let acls = (acls.iter()).map(|(permission, on)| for_everyone("t", *permission, *on));
        let (source, target) = (side(source, acls.collect()), side(target, Grants::new()));
        Readers::new(source, target, &BTreeSet::new()).exposure("t")
    }

    #[test]
    fn what_a_cluster_does_not_show_never_opens_a_topic() {
        use Rule::{DeniedWithoutAcl, NoAuthorizer, OpenWithoutAcl, Unknown};
        let check = |source, target| exposure(source, &[], target);

        assert_eq!(check(Unknown, NoAuthorizer), Some(Exposure::NoAuthorizer));
        assert_eq!(check(Unknown, OpenWithoutAcl), Some(Exposure::NoAcl));
        assert_eq!(check(Unknown, Unknown), Some(Exposure::UnknownTarget));
        assert_eq!(check(Unknown, DeniedWithoutAcl), None);
        assert_eq!(check(OpenWithoutAcl, Unknown), None);
    }

    #[test]
    fn the_acls_that_stop_the_producers_leave_a_topic_as_open_as_they_say() {
        let fence = (Permission::Deny, Operation::Write);
        let open = (Permission::Allow, Operation::All);
        let check = |acls: &[_]| exposure(Rule::Unknown, acls, Rule::OpenWithoutAcl);

        assert_eq!(check(&[fence, open]), None);
        assert_eq!(check(&[fence]), Some(Exposure::NoAcl));
    }
}
