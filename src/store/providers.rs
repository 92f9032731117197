//! Configures the library's clients from options and environment variables.
//!
//! A client without other credentials asks a metadata service at its first request. Each
//! `has_credentials` repeats the conditions under which the library's builder does not choose that
//! service, so review them when the library is upgraded.

use std::str::FromStr;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::list::PaginatedListStore;
use object_store::{ObjectStore, RetryConfig};

use crate::bucket::BucketConfig;
use crate::causes::Secrets;
use crate::deadline::Deadlines;

/// The file that `gcloud auth application-default login` writes, below the home directory.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";

/// The client of a provider.
pub(crate) trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

/// A client, or the reason why it has no credentials.
pub(crate) type Remote = Result<Arc<dyn Client>, String>;

/// The type of a provider's option names, and what this module must know about that provider.
pub(crate) trait Key: FromStr + AsRef<str> + Copy {
    const SCHEME: &str;
    /// The start of the names of its environment variables.
    const VARIABLE_PREFIX: &str;
    /// Names of options and variables that the library lacks, with the options that they mean.
    const ALIASES: &[(&str, &str)];
    const BUCKET: &str;
    const ENDPOINTS: &[&str];
    const CREDENTIALS: &[&str];
    /// The usual ways to give credentials.
    const ADVICE: &str;

    fn has_credentials(options: &Options<Self>) -> bool;
    fn build(options: &Options<Self>, bucket: &str) -> object_store::Result<Arc<dyn Client>>;
}

/// Options with their values. Of two with the same key, the later one counts.
pub(crate) struct Options<K>(Vec<(K, String)>);

/// Returns the client for `bucket`, without any network access, the values to hide, and the
/// deadlines of its requests.
pub(crate) fn open<K: Key>(
    bucket: &str,
    config: &BucketConfig,
) -> Result<(Remote, Secrets, Deadlines), String> {
    let mut options = Options::<K>::read(config)?;
    let values = options.0.iter();
    let secrets = Secrets::new(values.map(|(key, value)| (key.as_ref(), value.as_str())));
    let is_plaintext = options.is_plaintext()?;
    let deadlines = Deadlines::new(options.has("timeout"));
    let is_half_given = options.has("aws_access_key_id") != options.has("aws_secret_access_key");
    if !K::has_credentials(&options) && (is_half_given || !config.allows_metadata_service) {
        let message = format!(
            "no credentials: set {}; or allow the metadata service of the machine or container \
             with remote.log.storage.metadata.credentials.enable=true",
            K::ADVICE
        );
        return Ok((Err(message), secrets, deadlines));
    }
    // The library's limit is the same for all sizes, so it applies only if the option sets it.
    options.set_default("timeout", "1day");
    // S3 closes a connection after 20 idle seconds, and a request on it would fail.
    options.set_default("pool_idle_timeout", "15s");
    options.set_default("disable_bulk_delete", "true");
    options.set_default("allow_http", &is_plaintext.to_string());
    // TLS protects the payload already, and signing it quadrupled an upload's CPU time.
    options.set_default("unsigned_payload", &(!is_plaintext).to_string());
    install_tls_provider();
    let mut built = K::build(&options, bucket);
    if built.is_err() && is_plaintext {
        // The library fails on a machine without CA certificates, even if it needs none.
        options.set_default("disable_system_certificates", "true");
        built = K::build(&options, bucket);
    }
    match built {
        Ok(client) => Ok((Ok(client), secrets, deadlines)),
        Err(error) => Err(secrets.describe_setup(&error)),
    }
}

impl<K: Key> Options<K> {
    /// Combines the variables and the options. If the options have an endpoint or complete
    /// credentials, those of the environment are dropped, since the library might prefer them.
    fn read(config: &BucketConfig) -> Result<Self, String> {
        let mut given = Self(Vec::new());
        for (name, value) in &config.options {
            let key = Self::key(name).filter(|key| key.as_ref() != K::BUCKET);
            let key = key.ok_or_else(|| {
                let (name, scheme) = (name.escape_debug(), K::SCHEME);
                format!("remote.log.storage.option.{name} is not an option of {scheme}://")
            })?;
            given.push(key, value);
        }
        let has_endpoint = K::ENDPOINTS.iter().any(|it| given.has(it));
        let has_credentials = K::has_credentials(&given);
        let is_replaced = |key: &K| {
            (has_endpoint && K::ENDPOINTS.contains(&key.as_ref()))
                || (has_credentials && K::CREDENTIALS.contains(&key.as_ref()))
        };
        let mut all = Self(Vec::new());
        for (name, value) in &config.variables {
            let is_alias = K::ALIASES.iter().any(|(alias, _)| alias == name);
            let key = match name.starts_with(K::VARIABLE_PREFIX) && !is_alias {
                true => Self::key(&name.to_ascii_lowercase()),
                false => Self::key(name).filter(|_| is_alias),
            };
            if let Some(key) = key.filter(|it| !is_replaced(it)) {
                all.push(key, value);
            }
        }
        all.0.append(&mut given.0);
        let home = config.variables.iter().find(|(name, _)| name == "HOME");
        let file = home.map(|(_, home)| format!("{home}/{GCLOUD_FILE}"));
        if let Some(file) = file.filter(|it| std::path::Path::new(it).exists()) {
            all.set_default("google_application_credentials", &file);
        }
        Ok(all)
    }

    fn key(name: &str) -> Option<K> {
        let alias = K::ALIASES.iter().find(|(alias, _)| *alias == name);
        alias.map_or(name, |(_, meant)| meant).parse().ok()
    }

    /// Adds an option, unless it is empty. A Kubernetes Secret often ends with a line break.
    fn push(&mut self, key: K, value: &str) {
        if !value.trim().is_empty() {
            self.0.push((key, value.trim().to_owned()));
        }
    }

    /// Adds an option that all others override, if this provider has it.
    fn set_default(&mut self, name: &str, value: &str) {
        if let Some(key) = Self::key(name) {
            self.0.insert(0, (key, value.to_owned()));
        }
    }

    /// Returns the value of the option that the library calls `name`.
    fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().rfind(|(key, _)| key.as_ref() == name);
        found.map(|(_, value)| value.as_str())
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn is_on(&self, name: &str) -> bool {
        let is_true = |value: &str| {
            let spellings = ["1", "true", "on", "yes", "y"];
            spellings.contains(&value.to_ascii_lowercase().as_str())
        };
        self.get(name).is_some_and(is_true)
    }

    /// Checks the endpoint, and returns whether it lacks TLS.
    fn is_plaintext(&self) -> Result<bool, String> {
        let Some(endpoint) = K::ENDPOINTS.iter().find_map(|it| self.get(it)) else {
            return Ok(false);
        };
        let url = reqwest::Url::parse(endpoint).ok().filter(|url| {
            let has_more = url.query().is_some() || url.fragment().is_some();
            !has_more && !endpoint.contains(['@', ' ']) && endpoint.contains("://")
        });
        match url.as_ref().map(reqwest::Url::scheme) {
            Some("http") => Ok(true),
            Some("https") => Ok(false),
            _ => Err("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]".to_owned()),
        }
    }

    fn apply<B>(&self, builder: B, with_config: fn(B, K, String) -> B) -> B {
        let options = self.0.iter().cloned();
        options.fold(builder, |it, (key, value)| with_config(it, key, value))
    }
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms, but builds much faster"
)]
fn install_tls_provider() {
    // It is an error only if the process has a provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

impl Key for AmazonS3ConfigKey {
    const SCHEME: &str = "s3";
    const VARIABLE_PREFIX: &str = "AWS_";
    const ALIASES: &[(&str, &str)] = &[];
    const BUCKET: &str = "aws_bucket";
    const ENDPOINTS: &[&str] = &["aws_endpoint_url_s3", "aws_endpoint"];
    const CREDENTIALS: &[&str] = &[
        "aws_access_key_id",
        "aws_secret_access_key",
        "aws_session_token",
    ];
    const ADVICE: &str = "both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or both \
                          AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE";

    fn has_credentials(options: &Options<Self>) -> bool {
        let has = |name| options.has(name);
        let has_role = has("aws_web_identity_token_file") && has("aws_role_arn");
        match (has("aws_access_key_id"), has("aws_secret_access_key")) {
            (false, false) => has_role || options.is_on("aws_skip_signature"),
            (has_id, has_secret) => has_id && has_secret,
        }
    }

    fn build(options: &Options<Self>, bucket: &str) -> object_store::Result<Arc<dyn Client>> {
        let builder = options.apply(AmazonS3Builder::new(), AmazonS3Builder::with_config);
        let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
        Ok(Arc::new(builder.build()?))
    }
}

impl Key for GoogleConfigKey {
    const SCHEME: &str = "gs";
    const VARIABLE_PREFIX: &str = "GOOGLE_";
    const ALIASES: &[(&str, &str)] = &[("endpoint", "base_url")];
    const BUCKET: &str = "google_bucket";
    const ENDPOINTS: &[&str] = &["google_base_url"];
    const CREDENTIALS: &[&str] = &[
        "google_service_account",
        "google_service_account_key",
        "google_application_credentials",
        "google_bearer_token",
    ];
    const ADVICE: &str = "GOOGLE_APPLICATION_CREDENTIALS or GOOGLE_SERVICE_ACCOUNT_KEY";

    fn has_credentials(options: &Options<Self>) -> bool {
        Self::CREDENTIALS.iter().any(|it| options.has(it)) || options.is_on("google_skip_signature")
    }

    fn build(options: &Options<Self>, bucket: &str) -> object_store::Result<Arc<dyn Client>> {
        let builder = GoogleCloudStorageBuilder::new();
        let builder = options.apply(builder, GoogleCloudStorageBuilder::with_config);
        let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
        Ok(Arc::new(builder.build()?))
    }
}

impl Key for AzureConfigKey {
    const SCHEME: &str = "az";
    const VARIABLE_PREFIX: &str = "AZURE_";
    const ALIASES: &[(&str, &str)] = &[
        ("AZURE_STORAGE_ACCOUNT", "account_name"),
        ("AZURE_STORAGE_KEY", "account_key"),
        ("IDENTITY_ENDPOINT", "msi_endpoint"),
    ];
    const BUCKET: &str = "azure_container_name";
    const ENDPOINTS: &[&str] = &["azure_storage_endpoint"];
    const CREDENTIALS: &[&str] = &[
        "azure_storage_account_key",
        "azure_storage_token",
        "azure_storage_sas_key",
        "azure_storage_client_secret",
        "azure_federated_token_file",
    ];
    const ADVICE: &str = "AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN, or \
                          AZURE_CLIENT_ID and AZURE_TENANT_ID with AZURE_CLIENT_SECRET or \
                          AZURE_FEDERATED_TOKEN_FILE";

    fn has_credentials(options: &Options<Self>) -> bool {
        let has = |name| options.has(name);
        let has_client = has("azure_storage_client_id") && has("azure_storage_tenant_id");
        let has_proof = has("azure_storage_client_secret") || has("azure_federated_token_file");
        let has_key = has("azure_storage_account_key") || has("azure_storage_sas_key");
        let is_found = has_key || has("azure_storage_token") || (has_client && has_proof);
        let needs_none = ["azure_skip_signature", "azure_storage_use_emulator"];
        needs_none.iter().any(|it| options.is_on(it))
            || match options.get("azure_credential_type") {
                None | Some("auto") => is_found || options.is_on("azure_use_azure_cli"),
                Some(kind) => kind != "managed_identity",
            }
    }

    fn build(options: &Options<Self>, bucket: &str) -> object_store::Result<Arc<dyn Client>> {
        let builder = MicrosoftAzureBuilder::new();
        let builder = options.apply(builder, MicrosoftAzureBuilder::with_config);
        let builder = builder.with_container_name(bucket).with_retry(no_retries());
        Ok(Arc::new(builder.build()?))
    }
}
