//! The keys of OAUTHBEARER (KIP-768). Only signed tokens are accepted.

use std::sync::Arc;
use std::time::Duration;

use thalweg_access::jaas::LoginModule;
use thalweg_access::sasl::OAuthConfig;
use thalweg_tls::TlsSettings;

use super::http::Http;
use super::jwks::{Intervals, SigningKeys, Source};
use super::keys::Keys;

pub const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const VALIDATORS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];

/// The minimum time between two fetches that unknown key ids cause, and the delay of a retry.
const REFETCH_INTERVAL: Duration = Duration::from_secs(5);
const REFRESH_MS_MIN: u64 = 100;

/// Builds the token rules of a listener, and loads the signing keys. As in Kafka, the `ssl.*`
/// options of the login `module` configure the connection to an `https:` URL.
pub fn config(keys: Keys<'_>, module: Option<&LoginModule>) -> Result<OAuthConfig, String> {
    keys.check_class("sasl.oauthbearer.jwt.validator.class", &VALIDATORS)?;
    let url = keys.get(URL).ok_or_else(|| {
        format!("OAUTHBEARER needs {URL}, because unsigned tokens are never accepted")
    })?;
    let issuer = keys.get(ISSUER).map(str::to_owned);
    let audiences: Vec<String> = keys.list(AUDIENCE).map(str::to_owned).collect();
    for (is_missing, key, claim) in [
        (issuer.is_none(), ISSUER, "issuer"),
        (audiences.is_empty(), AUDIENCE, "audience"),
    ] {
        let waiver = format!("sasl.oauthbearer.allow.unverified.{claim}");
        if is_missing && keys.get_or_default(&waiver) != "true" {
            return Err(format!(
                "OAUTHBEARER needs {key}; to accept tokens of any {claim}, set {waiver}=true"
            ));
        }
    }
    let refresh_ms = keys.number("sasl.oauthbearer.jwks.endpoint.refresh.ms");
    let intervals = Intervals {
        refresh: Duration::from_millis(refresh_ms.max(REFRESH_MS_MIN)),
        refetch: REFETCH_INTERVAL,
    };
    let verifier = source(url, module).and_then(|source| SigningKeys::start(source, intervals));
    let skew = keys.number("sasl.oauthbearer.clock.skew.seconds");
    let subject_claim = keys.get_or_default("sasl.oauthbearer.sub.claim.name");
    Ok(OAuthConfig {
        verifier: Arc::new(verifier.map_err(|why| format!("{URL}: {why}"))?),
        issuer,
        audiences,
        subject_claim: subject_claim.to_owned(),
        skew_seconds: u32::try_from(skew).unwrap_or(u32::MAX),
    })
}

fn source(url: &str, module: Option<&LoginModule>) -> Result<Source, String> {
    let (scheme, rest) = url.split_once(':').unwrap_or_default();
    let tls = match scheme.to_ascii_lowercase().as_str() {
        "file" => return Ok(Source::File(rest.strip_prefix("//").unwrap_or(rest).into())),
        "http" => None,
        "https" => {
            let option = |key: &str| Some(module?.options.get(key)?.expose().to_owned());
            let config = TlsSettings::read(&option).and_then(|settings| settings.client());
            Some(config.map_err(|error| error.to_string())?)
        }
        _ => return Err("it must begin with https:, http: or file:".to_owned()),
    };
    Http::new(url, tls).map(|http| Source::Http(Box::new(http)))
}
