//! Matches the host of an ACL against a client's address.

use std::net::IpAddr;

/// Returns whether `host` covers `client`. Addresses are compared after parsing, so that every
/// spelling of an IPv6 address works. A host name matches nothing, as in Kafka.
pub(super) fn matches(host: &str, client: IpAddr) -> bool {
    if host == "*" {
        return true;
    }
    let Some((network, prefix)) = range(host) else {
        return false;
    };
    let differing = match (network, client.to_canonical()) {
        (IpAddr::V4(network), IpAddr::V4(client)) => {
            u128::from(network.to_bits() ^ client.to_bits()) << 96
        }
        (IpAddr::V6(network), IpAddr::V6(client)) => network.to_bits() ^ client.to_bits(),
        _ => return false,
    };
    differing.leading_zeros() >= prefix
}

/// Parses an address or a CIDR range into its network and prefix length.
pub(super) fn range(host: &str) -> Option<(IpAddr, u32)> {
    let (address, prefix) = match host.split_once('/') {
        Some((address, prefix)) => (address, Some(prefix.parse().ok()?)),
        None => (host, None),
    };
    let address = address.parse::<IpAddr>().ok()?.to_canonical();
    let bits = if address.is_ipv4() { 32 } else { 128 };
    let prefix = prefix.unwrap_or(bits);
    (prefix <= bits).then_some((address, prefix))
}
