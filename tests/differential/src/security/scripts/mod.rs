//! Fixed scripts, each played at every version of its API. All fields are compared.

mod acls;
mod groups;
mod login;
mod users;

use serde_json::Value;

use super::answer::Detail;
use super::case::{Case, Generator};

pub fn generators() -> Vec<&'static Generator> {
    let all = [
        login::GENERATORS,
        acls::GENERATORS,
        users::GENERATORS,
        groups::GENERATORS,
    ];
    all.into_iter().flatten().collect()
}

/// Adds a request of the script's API.
fn call(case: &mut Case, label: &str, body: Value) {
    case.send_with(label, Detail::Everything, body);
}

/// Returns `base` with the fields of `changes` replaced.
fn with(base: &Value, changes: Value) -> Value {
    let mut changed = base.clone();
    for (name, value) in changes.as_object().into_iter().flatten() {
        changed[name] = value.clone();
    }
    changed
}
