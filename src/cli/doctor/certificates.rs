//! Checks the key, chain, advertised name and expiry of each TLS listener in `--config`.

use std::path::Path;

use super::finding::{Finding, State};
use crate::Failure;
use thalweg_admin::BrokerConfig;
use thalweg_base::WallMs;
use thalweg_server::config_file;
use thalweg_server::security::{CertificateCheck, check_certificates};

const AREA: &str = "security";
const WHAT: &str = "certificate";
const DAY_MS: i64 = 86_400_000;
const RENEW: &str = "thalweg secure renew    # if 'thalweg secure init' has made it";

/// Checks the TLS listeners of a configuration file, if there is one.
///
/// # Errors
/// The file or its listeners are invalid.
pub fn check(config: Option<&Path>) -> Result<Vec<Finding>, Failure> {
    let Some(path) = config else {
        return Ok(Vec::new());
    };
    let mut broker = BrokerConfig::default();
    config_file::read(path, false, &mut broker)?;
    let now = WallMs(jiff::Timestamp::now().as_millisecond());
    let checks = check_certificates(&broker)?;
    Ok(checks.iter().map(|check| finding(check, now)).collect())
}

fn finding(check: &CertificateCheck, now: WallMs) -> Finding {
    let found =
        |text: &str| Finding::ok(AREA, WHAT, format!("listener {}: {text}", check.listener));
    let certificate = match &check.certificate {
        Ok(certificate) => certificate,
        Err(why) => return found(why).flag(State::Problem, [""; 0]),
    };
    if check.problems.is_empty() {
        let days = (certificate.not_after.0 - now.0) / DAY_MS;
        let subject = &certificate.subject;
        return found(&format!(
            "{subject} matches its key, and is valid for {days} more days"
        ));
    }
    // The remaining problems are a near expiry, and chains that some clients still accept.
    let lacks_name = check.problems.len() > certificate.problems(&[], now).len();
    let state = match lacks_name || !certificate.is_valid_at(now) {
        true => State::Problem,
        false => State::Advice,
    };
    found(&check.problems.join("; ")).flag(state, (!lacks_name).then_some(RENEW))
}
