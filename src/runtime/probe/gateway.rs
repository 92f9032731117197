//! Finds the gateways through which a container's published ports are reached.
//!
//! Files are read under a given root, so that tests can supply a fake host.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

/// The marker files that Docker and Podman create in their containers.
const MARKER_FILES: [&str; 2] = [".dockerenv", "run/.containerenv"];
/// The route flag `RTF_GATEWAY`.
const OVER_GATEWAY: u32 = 2;

/// Returns the container's default gateways, or none outside a container. Clients on the host that
/// use a published port appear to come from these addresses.
pub fn container_gateways(root: &Path) -> Vec<IpAddr> {
    if !MARKER_FILES.iter().any(|mark| root.join(mark).exists()) {
        return Vec::new();
    }
    let read = |name: &str| fs::read_to_string(root.join(name)).unwrap_or_default();
    let (four, six) = (read("proc/net/route"), read("proc/net/ipv6_route"));
    let four = four.lines().filter_map(ipv4_gateway).map(IpAddr::from);
    let six = six.lines().filter_map(ipv6_gateway).map(IpAddr::from);
    let mut gateways: Vec<IpAddr> = four.chain(six).collect();
    gateways.sort_unstable();
    gateways.dedup();
    gateways
}

/// Parses a default gateway from a route line: interface, destination, gateway and flags, with
/// addresses in memory order.
fn ipv4_gateway(line: &str) -> Option<Ipv4Addr> {
    let mut fields = line.split_whitespace().skip(1);
    let mut number = || u32::from_str_radix(fields.next()?, 16).ok();
    let (destination, gateway, flags) = (number()?, number()?, number()?);
    let is_gateway = destination == 0 && flags & OVER_GATEWAY != 0;
    is_gateway.then(|| Ipv4Addr::from(gateway.to_ne_bytes()))
}

/// Parses a default gateway from a route line: destination, prefix, source, prefix, gateway, three
/// counters, flags and interface.
fn ipv6_gateway(line: &str) -> Option<Ipv6Addr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [destination, prefix, _, _, gateway, _, _, _, flags, ..] = fields[..] else {
        return None;
    };
    let address = |text: &str| u128::from_str_radix(text, 16).ok();
    let is_default = address(destination)? == 0 && prefix == "00";
    let flags = u32::from_str_radix(flags, 16).ok()?;
    let is_gateway = is_default && flags & OVER_GATEWAY != 0;
    is_gateway.then(|| address(gateway).map(Ipv6Addr::from))?
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTES: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t010011AC\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";
    const ROUTES_V6: &str = "\
        fd000000000000000000000000000000 40 \
        00000000000000000000000000000000 00 \
        00000000000000000000000000000000 00000100 00000001 00000000 00000001 eth0\n\
        00000000000000000000000000000000 00 \
        00000000000000000000000000000000 00 \
        fd000000000000000000000000000001 00000400 00000001 00000000 00000003 eth0\n\
        00000000000000000000000000000000 00 \
        00000000000000000000000000000000 00 \
        00000000000000000000000000000000 ffffffff 00000001 00000000 00200200 lo\n\
        ";

    #[test]
    #[cfg(target_endian = "little")]
    fn a_container_knows_its_gateways_and_a_machine_has_none() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let root = scratch.path();
        let put = |name: &str, text: &str| {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("below the root")).expect("a folder");
            fs::write(path, text).expect("a file");
        };
        put("proc/net/route", ROUTES);
        put("proc/net/ipv6_route", ROUTES_V6);

        let machine = container_gateways(root);
        put(".dockerenv", "");
        let docker = container_gateways(root);
        fs::remove_file(root.join(".dockerenv")).expect("ours");
        put("run/.containerenv", "");
        put("proc/net/ipv6_route", "not a route\n");
        let podman = container_gateways(root);

        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert!(machine.is_empty(), "{machine:?}");
        assert_eq!(docker, [address("172.17.0.1"), address("fd00::1")]);
        assert_eq!(podman, [address("172.17.0.1")]);
    }
}
