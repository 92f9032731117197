//! Deprecated aliases for released associated items. `thalweg::cli` exports their types.

use thalweg_base::failure::Failure;

use crate::config_file::{KeyPolicy, KeyPositions};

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
