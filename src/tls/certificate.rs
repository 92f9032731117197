//! The fields of X.509 certificates that are shown to the operator, and what is wrong with them.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use thalweg_base::WallMs;

use crate::asn1;
use crate::error::VERSION_1_REMEDY;
use crate::subject::{common_name, format_name};

const BASIC_CONSTRAINTS: &str = "2.5.29.19";
const KEY_USAGE: &str = "2.5.29.15";
const SUBJECT_ALTERNATIVE_NAME: &str = "2.5.29.17";
const DAY_MS: i64 = 86_400_000;
/// Automatic renewal usually runs 30 days before the expiry, and should cause no warning.
const EXPIRY_WARNING_MS: i64 = 21 * DAY_MS;

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub der: CertificateDer<'static>,
    pub is_version_1: bool,
    /// The encoded name.
    pub issuer: Vec<u8>,
    /// The encoded name.
    pub subject: Vec<u8>,
    pub not_before: WallMs,
    pub not_after: WallMs,
    /// The encoded SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
    /// Whether it may issue other certificates.
    pub is_authority: bool,
    /// The encoded extension.
    pub basic_constraints: Option<Vec<u8>>,
    /// Whether it has no key usage, or one with `digitalSignature`.
    pub may_sign_handshakes: bool,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

/// A server's certificate and chain, for the checks of the start and of `doctor`.
#[derive(Clone, Debug)]
pub struct CertificateInfo {
    /// The subject in RFC 2253 form.
    pub subject: String,
    pub not_before: WallMs,
    pub not_after: WallMs,
    /// The server's certificate, then its issuers. Never empty.
    pub(crate) chain: Vec<Certificate>,
    chain_problem: Option<String>,
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let fields = asn1::sequence(asn1::sequence(der)?.first()?)?;
        let is_version_1 = asn1::explicit(fields.first()?, 0).is_none();
        let fields = &fields[usize::from(!is_version_1)..];
        let [_, _, issuer, validity, subject, public_key, optional @ ..] = fields else {
            return None;
        };
        let [not_before, not_after] = &asn1::sequence(validity)?[..] else {
            return None;
        };
        let mut certificate = Self {
            der: der.to_vec().into(),
            is_version_1,
            issuer: issuer.clone(),
            subject: subject.clone(),
            not_before: parse_time(not_before)?,
            not_after: parse_time(not_after)?,
            public_key: public_key.clone(),
            // Version 1 has no extension that could say so.
            is_authority: is_version_1 && issuer == subject,
            basic_constraints: None,
            may_sign_handshakes: true,
            dns_names: Vec::new(),
            addresses: Vec::new(),
        };
        if let Some(extensions) = optional.iter().find_map(|it| asn1::explicit(it, 3)) {
            for extension in asn1::sequence(&extensions)? {
                certificate.read_extension(&extension)?;
            }
        }
        Some(certificate)
    }

    fn read_extension(&mut self, extension: &[u8]) -> Option<()> {
        let (oid, fields) = asn1::identified(extension)?;
        let value = asn1::octets(fields.last()?)?;
        if oid == BASIC_CONSTRAINTS {
            let is_true = |flag: &Vec<u8>| yasna::parse_ber(flag, |it| it.read_bool()) == Ok(true);
            self.is_authority = asn1::sequence(&value)?.first().is_some_and(is_true);
            self.basic_constraints = Some(extension.to_vec());
        } else if oid == KEY_USAGE {
            // A BIT STRING: the tag, the length, the count of unused bits, and then this bit.
            self.may_sign_handshakes = matches!(value[..], [0x03, _, _, 0x80..=0xff, ..]);
        } else if oid == SUBJECT_ALTERNATIVE_NAME {
            for name in asn1::sequence(&value)? {
                if let Some(name) = asn1::implicit_octets(&name, 2) {
                    self.dns_names.push(String::from_utf8_lossy(&name).into());
                } else if let Some(bytes) = asn1::implicit_octets(&name, 7) {
                    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
                    let v6 = <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from);
                    self.addresses.extend(v4.or(v6));
                }
            }
        }
        Some(())
    }

    pub fn name(&self) -> String {
        format_name(&self.subject).unwrap_or_default()
    }

    /// Checks that the certificate is for `name`. As in Java and OpenSSL, the common name counts if
    /// there is no alternative DNS name.
    pub fn verify_name(&self, name: &ServerName<'_>) -> Result<(), rustls::Error> {
        if let (ServerName::DnsName(host), true) = (name, self.dns_names.is_empty())
            && common_name(&self.subject).is_some_and(|it| matches_host(&it, host.as_ref()))
        {
            return Ok(());
        }
        rustls::client::verify_server_name(&ParsedCertificate::try_from(&self.der)?, name)
    }

    fn validity_problem(&self, now: WallMs) -> Option<String> {
        let (name, end) = (self.name(), format_time(self.not_after));
        let left_ms = self.not_after.0.saturating_sub(now.0);
        if left_ms < 0 {
            Some(format!("the certificate {name} expired at {end}. Renew it"))
        } else if now.0 < self.not_before.0 {
            let start = format_time(self.not_before);
            Some(format!(
                "the certificate {name} is not valid before {start}. Check the clock"
            ))
        } else if left_ms < EXPIRY_WARNING_MS {
            Some(format!(
                "the certificate {name} expires soon, at {end}. Renew it"
            ))
        } else {
            None
        }
    }
}

impl CertificateInfo {
    pub(crate) fn new(chain: Vec<Certificate>, chain_problem: Option<String>) -> Self {
        Self {
            subject: chain[0].name(),
            not_before: chain[0].not_before,
            not_after: chain[0].not_after,
            chain,
            chain_problem,
        }
    }

    /// Returns whether a client that connects to `host`, a name or an address, accepts the name.
    pub fn covers(&self, host: &str) -> bool {
        let name = ServerName::try_from(host.trim_matches(['[', ']']));
        name.is_ok_and(|name| self.chain[0].verify_name(&name).is_ok())
    }

    /// Returns whether `now` is within the dates of every certificate of the chain.
    pub fn is_valid_at(&self, now: WallMs) -> bool {
        let has_now = |it: &Certificate| (it.not_before.0..=it.not_after.0).contains(&now.0);
        self.chain.iter().all(has_now)
    }

    /// Returns the subject alternative names: DNS names, then addresses.
    pub fn names(&self) -> Vec<String> {
        let leaf = &self.chain[0];
        let addresses = leaf.addresses.iter().map(IpAddr::to_string);
        leaf.dns_names.iter().cloned().chain(addresses).collect()
    }

    /// Lists why clients that connect to `hosts` would refuse the certificate, now or within three
    /// weeks. Each entry ends with its remedy.
    pub fn problems(&self, hosts: &[String], now: WallMs) -> Vec<String> {
        let subject = &self.subject;
        let of_dates = self.chain.iter().filter_map(|it| it.validity_problem(now));
        let mut problems: Vec<String> = of_dates.collect();
        for host in hosts.iter().filter(|host| !self.covers(host)) {
            let names = match self.names() {
                names if names.is_empty() => "no subject alternative name".to_owned(),
                names => format!("only {}", names.join(", ")),
            };
            problems.push(format!(
                "the certificate {subject} lacks the advertised name {host}: it has {names}. \
                 Issue it again with that name, or change advertised.listeners"
            ));
        }
        if self.chain[0].is_version_1 {
            problems.push(format!(
                "the certificate {subject} is of X.509 version 1, which some clients refuse. \
                 {VERSION_1_REMEDY}"
            ));
        }
        problems.extend(self.chain_problem.clone());
        problems
    }
}

fn matches_host(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, of_host))) => domain.eq_ignore_ascii_case(of_host),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

/// Parses a UTCTime or GeneralizedTime in the only forms that RFC 5280 allows.
fn parse_time(value: &[u8]) -> Option<WallMs> {
    let (century, digits) = match value {
        [0x17, 13, digits @ .., b'Z'] if digits.first()? < &b'5' => ("20", digits),
        [0x17, 13, digits @ .., b'Z'] => ("19", digits),
        [0x18, 15, digits @ .., b'Z'] => ("", digits),
        _ => return None,
    };
    let text = format!("{century}{}", str::from_utf8(digits).ok()?);
    let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", text).ok()?;
    let since_epoch = time.duration_since(jiff::civil::date(1970, 1, 1).into());
    Some(WallMs(since_epoch.as_secs() * 1000))
}

fn format_time(time: WallMs) -> String {
    let time = jiff::Timestamp::from_millisecond(time.0);
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}
