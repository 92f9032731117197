//! Checks the key, chain, advertised name and expiry of each TLS listener in `--config`.

use thalweg_admin::BrokerConfig;
use thalweg_base::WallMs;
use thalweg_base::failure::Failure;

use super::finding::Finding;
use crate::security::{CertificateCheck, check_certificates};

const AREA: &str = "security";
const WHAT: &str = "certificate";
const DAY_MS: i64 = 86_400_000;
const RENEW: &str = "thalweg secure renew    # if 'thalweg secure init' has made it";

/// Checks the TLS listeners of a configuration.
///
/// # Errors
/// The listeners are invalid.
pub fn check(broker: &BrokerConfig) -> Result<Vec<Finding>, Failure> {
    let (checks, now) = (check_certificates(broker)?, thalweg_tls::wall_time());
    Ok(checks.iter().map(|check| finding(check, now)).collect())
}

fn finding(check: &CertificateCheck, now: WallMs) -> Finding {
    let found =
        |text: &str| Finding::ok(AREA, WHAT, format!("listener {}: {text}", check.listener));
    let certificate = match &check.certificate {
        Ok(certificate) => certificate,
        Err(why) => return found(why).problem([""; 0]),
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
    let finding = found(&check.problems.join("; "));
    let fix = (!lacks_name).then_some(RENEW);
    match lacks_name || !certificate.is_valid_at(now) {
        true => finding.problem(fix),
        false => finding.advice(fix),
    }
}
