//! The rules for the topic config `mirror.state`.
//!
//! Only an explicit SET changes it, so a tool that replaces or resets configs cannot let producers
//! into a copy. A topic that has had another state keeps the override `none` for good. Older
//! releases refuse metadata with an unknown config, and so never misread its copied entries.

use super::decide::Refusal;
use super::edit::{ConfigEdit, Edit, edited};
use super::metadata::Metadata;
use super::topic::{INTERNAL_TOPICS, Topic};
use thalweg_log::{ConfigError, MIRROR_STATE, MirrorState, Overrides};

const NEEDS_SET: ConfigError = ConfigError::MirrorState {
    why: "is changed only by a SET in IncrementalAlterConfigs; use 'thalweg mirror promote'",
};

impl Topic {
    /// Returns the overrides after AlterConfigs, which may repeat the state or omit it.
    pub(super) fn replaced_overrides(&self, configs: &Overrides) -> Result<Overrides, ConfigError> {
        let given = configs.get(MIRROR_STATE);
        if given.is_some_and(|it| it.trim() != self.config.mirror.name()) {
            return Err(NEEDS_SET);
        }
        Ok(configs.clone())
    }

    /// Returns the overrides after IncrementalAlterConfigs.
    pub(super) fn edited_overrides(&self, edits: &[ConfigEdit]) -> Result<Overrides, ConfigError> {
        let deletes = |it: &ConfigEdit| it.name == MIRROR_STATE && it.what == Edit::Delete;
        if self.config.mirror != MirrorState::None && edits.iter().any(deletes) {
            return Err(NEEDS_SET);
        }
        edited(&self.overrides, edits)
    }
}

impl Metadata {
    /// Returns the overrides to store for the topic `name`, which is new unless `before` is given.
    /// If `configs` lack the state, the topic keeps its own.
    pub(super) fn with_mirror_state(
        &self,
        name: &str,
        before: Option<&Topic>,
        mut configs: Overrides,
    ) -> Result<Overrides, Refusal> {
        let stored = before.and_then(|topic| topic.overrides.get(MIRROR_STATE));
        let given = configs.remove(MIRROR_STATE);
        let Some(value) = given.as_ref().or(stored) else {
            return Ok(configs);
        };
        let state =
            MirrorState::of_name(value.trim()).ok_or_else(|| ConfigError::InvalidValue {
                key: MIRROR_STATE,
                value: value.clone(),
            })?;
        if stored.is_none() {
            if state == MirrorState::None {
                return Ok(configs);
            }
            self.check_may_mirror(name)?;
        }
        configs.insert(MIRROR_STATE.to_owned(), state.name().to_owned());
        Ok(configs)
    }

    fn check_may_mirror(&self, topic: &str) -> Result<(), Refusal> {
        if INTERNAL_TOPICS.contains(&topic) {
            let why = "cannot be set on an internal topic";
            return Err(ConfigError::MirrorState { why }.into());
        }
        Ok(())
    }
}
