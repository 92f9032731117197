//! Kafka's keys that name a Java class which restricts clients. This broker cannot load it, so it
//! allows what the administrator believes to be refused.

/// Each key, and the consequence of ignoring it.
const GUARDS: [(&str, &str); 3] = [
    (
        "alter.config.policy.class.name",
        "no policy checks changed configs; restrict AlterConfigs with ACLs",
    ),
    (
        "client.quota.callback.class",
        "its quotas do not apply; set quotas with kafka-configs",
    ),
    (
        "create.topic.policy.class.name",
        "no policy checks new topics; restrict Create with ACLs",
    ),
];

const NOT_ENFORCED: &str = "is NOT ENFORCED, because this broker cannot load Java classes";

/// Returns the warning for a key that names a guard.
pub(super) fn warning(key: &str, value: &str) -> Option<String> {
    let (_, consequence) = GUARDS.iter().find(|(guard, _)| *guard == key)?;
    (!value.trim().is_empty()).then(|| format!("{key} {NOT_ENFORCED}: {consequence}"))
}

/// Returns whether a note about the configuration is such a warning.
pub fn is_warning(note: &str) -> bool {
    note.contains(NOT_ENFORCED)
}

#[cfg(test)]
mod tests {
    use thalweg_admin::BrokerConfig;

    use super::*;
    use crate::config_file::{environment, set};

    #[test]
    fn a_guard_gets_a_warning_as_a_key_and_as_a_variable_unless_it_is_empty() {
        for (key, _) in GUARDS {
            let mut config = BrokerConfig::default();
            let variable = format!("KAFKA_{}", key.to_uppercase().replace('.', "_"));
            let variables = [(variable, "a.B".to_owned())].into_iter();

            let of_variable = environment::read(variables, &mut config).unwrap().notes;
            let notes = ["a.B", " "].map(|value| set(&mut config, key, value).unwrap().unwrap());

            assert!(is_warning(&of_variable[0]), "{of_variable:?}");
            assert_eq!(notes.map(|note| is_warning(&note)), [true, false]);
        }
    }
}
