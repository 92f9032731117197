//! Kafka's `config.providers`: resolves placeholders such as `${env:NAME}`.

use std::collections::BTreeMap;
use std::path::Path;

use super::{ConfigFileError, Entry, entries_of_properties};
use thalweg_files::SETTINGS_BYTES_MAX;

const LIST: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The source from which a provider reads values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Provider {
    /// `${env:NAME}`: an environment variable.
    Environment,
    /// `${file:PATH:KEY}`: a key of a properties file.
    File,
    /// `${directory:PATH:NAME}`: the entire contents of a file.
    Directory,
}

/// The config providers that a file declares, by name.
#[derive(Debug, Default)]
pub struct Providers(BTreeMap<String, Provider>);

/// Returns true for `config.providers` and its sub-keys.
pub fn is_provider_key(key: &str) -> bool {
    key == LIST || key.starts_with("config.providers.")
}

impl Providers {
    /// Collects the providers declared in `entries`.
    ///
    /// # Errors
    /// A provider's class is not one of Kafka's built-in providers.
    pub fn of(entries: &[Entry]) -> Result<Self, ConfigFileError> {
        let last = |key: &str| entries.iter().rev().find(|entry| entry.key == key);
        let Some(list) = last(LIST) else {
            return Ok(Self::default());
        };
        let mut all = BTreeMap::new();
        let names = list.value.split(',').map(str::trim);
        for name in names.filter(|name| !name.is_empty()) {
            let Some(entry) = last(&format!("{LIST}.{name}.class")) else {
                continue;
            };
            let class = entry.value.trim();
            let provider = match class.strip_prefix(PACKAGE).unwrap_or(class) {
                "EnvVarConfigProvider" => Provider::Environment,
                "FileConfigProvider" => Provider::File,
                "DirectoryConfigProvider" => Provider::Directory,
                _ => {
                    return Err(entry.at.error(format!(
                        "{class} is not supported: the supported providers are \
                         EnvVarConfigProvider, FileConfigProvider and DirectoryConfigProvider"
                    )));
                }
            };
            all.insert(name.to_owned(), provider);
        }
        Ok(Self(all))
    }

    /// Replaces all placeholders in `value`.
    ///
    /// # Errors
    /// The variable or file is missing, or no provider matches. An unresolved placeholder could
    /// otherwise become a directory name or an advertised host.
    pub fn resolve(&self, value: &str) -> Result<String, String> {
        let mut resolved = String::new();
        let mut rest = value;
        while let Some((before, after)) = rest.split_once("${") {
            let Some((inside, after)) = after.split_once('}') else {
                break;
            };
            resolved.push_str(before);
            resolved.push_str(&self.find(inside)?);
            rest = after;
        }
        Ok(resolved + rest)
    }

    /// Checks that each placeholder in a secret has a provider. Unlike `resolve`, it quotes none
    /// that does not, as that may be part of a password.
    pub fn check_declared(&self, secret: &str) -> Result<(), String> {
        let placeholders = secret.split("${").skip(1).filter(|it| it.contains('}'));
        let mut names = placeholders.filter_map(|inside| inside.split([':', '}']).next());
        let is_nested = |(_, rest): (&str, &str)| rest.contains("${") && rest.contains('}');
        let mut starts = secret
            .split_inclusive('}')
            .filter_map(|it| it.split_once("${"));
        if names.all(|name| self.0.contains_key(name)) && !starts.any(is_nested) {
            return Ok(());
        }
        Err(format!(
            "the value has a ${{...}} that names none of {LIST}; declare the provider, or read a \
             password with these characters from ${{env:NAME}} or ${{file:PATH:KEY}}"
        ))
    }

    fn find(&self, inside: &str) -> Result<String, String> {
        let (name, location) = inside.split_once(':').unwrap_or((inside, ""));
        let Some(provider) = self.0.get(name) else {
            return Err(format!(
                "no config provider is declared for ${{{inside}}}: write the value itself, or \
                 ${{env:NAME}} with {LIST}=env and {LIST}.env.class={PACKAGE}EnvVarConfigProvider"
            ));
        };
        let found = match (provider, location.rsplit_once(':')) {
            (Provider::Environment, _) => {
                let name = location.trim_start_matches(':');
                std::env::var(name).map_err(|error| error.to_string())
            }
            (Provider::File, Some((path, key))) => of_file(Path::new(path), key),
            (Provider::Directory, Some((path, name))) => {
                let text =
                    thalweg_files::read_text(&Path::new(path).join(name), SETTINGS_BYTES_MAX);
                text.map_err(|error| error.cause.to_string())
            }
            (Provider::File | Provider::Directory, None) => Err("it has no path".to_owned()),
        };
        found.map_err(|why| format!("${{{inside}}}: {why}"))
    }
}

fn of_file(path: &Path, key: &str) -> Result<String, String> {
    let bytes = thalweg_files::read_bytes(path, SETTINGS_BYTES_MAX);
    let entries = entries_of_properties(&bytes.map_err(|error| error.cause.to_string())?);
    let entries = entries.map_err(|it| format!("line {}: {}", it.at.line, it.message))?;
    let entry = entries.into_iter().rev().find(|entry| entry.key == key);
    entry
        .map(|entry| entry.value)
        .ok_or_else(|| format!("the file has no key {key}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn providers(text: &str) -> Result<Providers, ConfigFileError> {
        Providers::of(&entries_of_properties(text.as_bytes()).expect("properties"))
    }

    #[test]
    fn values_come_from_the_environment_from_files_and_from_keys_of_files() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = scratch.path();
        std::fs::write(directory.join("port"), "9092").expect("a file");
        std::fs::write(directory.join("a.properties"), "host = here\n").expect("a file");
        let at = directory.display();
        let all = providers(&format!(
            "config.providers=env, file,dir\n\
             config.providers.env.class={PACKAGE}EnvVarConfigProvider\n\
             config.providers.file.class={PACKAGE}FileConfigProvider\n\
             config.providers.dir.class={PACKAGE}DirectoryConfigProvider\n"
        ));
        let all = all.expect("Kafka's own");
        let path = std::env::var("PATH").expect("every process has one");

        let address = format!("a://${{file:{at}/a.properties:host}}:${{dir:{at}:port}}");

        assert_eq!(all.resolve(&address).as_deref(), Ok("a://here:9092"));
        assert_eq!(all.resolve("${env:PATH}/x"), Ok(path + "/x"));
        assert_eq!(all.resolve("a$b{c}${").as_deref(), Ok("a$b{c}${"));
        for absent in [
            "${env:THALWEG_NO_SUCH}".to_owned(),
            format!("${{file:{at}/a.properties:port}}"),
            format!("${{dir:{at}:host}}"),
            "${file:host}".to_owned(),
        ] {
            let refusal = all.resolve(&absent).expect_err(&absent);
            assert!(refusal.starts_with(&absent), "{refusal}");
        }
    }

    #[test]
    fn unresolved_placeholders_and_unknown_providers_are_rejected() {
        let none = Providers::default();
        let vault = providers("config.providers=v\nconfig.providers.v.class=com.example.Vault\n");

        let refusal = none.resolve("/data/${LOG_DIR}").expect_err("no value");
        assert!(refusal.contains("for ${LOG_DIR}:"), "{refusal}");
        assert!(refusal.contains("${env:NAME}"), "{refusal}");
        let refusal = vault.expect_err("no such provider");
        assert!(refusal.message.contains("com.example.Vault"), "{refusal:?}");
        assert_eq!(refusal.at.line, 2);
    }
}
