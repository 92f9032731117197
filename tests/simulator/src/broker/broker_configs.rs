//! Describes the sources of a broker config.

use super::*;

impl Broker {
    /// Returns the value and source of each synonym of a config, the effective one first.
    pub fn layers(&mut self, kind: i8, name: &str, key: &str) -> Vec<(String, i8)> {
        let configs = self.described(kind, name);
        let found = configs.iter().find(|config| config.name.as_str() == key);
        let found = found.expect("every key is described");
        let synonyms = found.synonyms.iter();
        let layer = |one: &describe_configs_response::DescribeConfigsSynonym| {
            (
                one.value.clone().unwrap_or_default().to_string(),
                one.source,
            )
        };
        let layers: Vec<(String, i8)> = synonyms.map(layer).collect();
        let value = found.value.clone().unwrap_or_default().to_string();
        assert_eq!((value, found.config_source), layers[0]);
        layers
    }
}
