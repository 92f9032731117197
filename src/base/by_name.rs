//! A default value (`plain`) with overrides by name.

use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub struct ByName<T> {
    pub plain: T,
    /// The overrides by name. Usually there are few.
    overrides: BTreeMap<Arc<str>, T>,
}

impl<T> ByName<T> {
    pub fn new(plain: T) -> Self {
        let overrides = BTreeMap::new();
        Self { plain, overrides }
    }

    /// Returns the override for `name`, or the default.
    pub fn of(&self, name: &str) -> &T {
        self.overrides.get(name).unwrap_or(&self.plain)
    }

    /// Sets the override for `name`, or removes it if `value` is `None`.
    pub fn set(&mut self, name: &Arc<str>, value: Option<T>) {
        match value {
            Some(value) => self.overrides.insert(name.clone(), value),
            None => self.overrides.remove(name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_applies_to_one_name_until_it_is_removed() {
        let mut all = ByName::new(1);
        let name = Arc::from("a");

        all.set(&name, Some(2));
        let set = (*all.of("a"), *all.of("b"));
        all.set(&name, None);

        assert_eq!((set, *all.of("a")), ((2, 1), 1));
    }
}
