//! The recent denials, for `Activity::Denial`.

use crate::connection::client_row::cut;
use thalweg_access::acl::ResourceType;
use thalweg_access::audit::{AuditEvent, AuditKind};
use thalweg_base::activity::{Activity, Denial};
use thalweg_base::limits::DENIALS_PER_SECOND_MAX;
use thalweg_base::{Now, Span, Ticks};

/// The denials of the current second. It exists only if metrics have a reader.
#[derive(Debug, Default)]
pub struct RecentDenials {
    denials: Vec<Denial>,
    /// How many of `denials` were reported.
    reported: usize,
    second_ends: Ticks,
}

impl RecentDenials {
    /// Keeps a denial, unless this second has had too many, or the same: a client that retries in a
    /// loop must not hide the others.
    pub fn note(&mut self, event: &AuditEvent, now: Now) {
        if self.second_ends <= now.ticks {
            self.second_ends = now.ticks + Span::seconds(1);
            self.denials.drain(..std::mem::take(&mut self.reported));
        }
        if event.event != AuditKind::Denied || self.denials.len() >= DENIALS_PER_SECOND_MAX {
            return;
        }
        let (_, user) = split(event.principal.as_deref());
        let (resource_type, resource) = split(event.resource.as_deref());
        let denial = Denial {
            at: now.wall,
            user: cut(user).to_owned(),
            host: event.host.to_string(),
            operation: event.operation.unwrap_or_default(),
            resource_type: ResourceType::of_name(resource_type).map_or("", ResourceType::name),
            resource: cut(resource).to_owned(),
        };
        if !self
            .denials
            .iter()
            .any(|it| subject(it) == subject(&denial))
        {
            self.denials.push(denial);
        }
    }

    pub fn take_activity(&mut self, out: &mut Vec<Activity>) {
        let new = self.denials[self.reported..].iter().cloned();
        out.extend(new.map(|denial| Activity::Denial(Box::new(denial))));
        self.reported = self.denials.len();
    }
}

/// Splits `User:ann` or `Topic:orders` into the type and the name.
fn split(text: Option<&str>) -> (&str, &str) {
    text.and_then(|it| it.split_once(':')).unwrap_or_default()
}

fn subject(it: &Denial) -> [&str; 5] {
    let (operation, kind) = (it.operation, it.resource_type);
    [&it.user, &it.host, operation, kind, &it.resource]
}
