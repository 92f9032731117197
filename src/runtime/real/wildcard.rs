//! Makes the wildcard `0.0.0.0` take IPv4 and IPv6, as it does in Kafka. On a machine without IPv6
//! it takes IPv4.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use super::error::BindError;
use super::listen::listen_alone;

/// Listens on `address` with one socket, for a server that runs on no core.
///
/// # Errors
/// The address cannot be bound.
pub fn listen_dual_stack(address: SocketAddr) -> io::Result<TcpListener> {
    let bound = bind_dual_stack(&[address], |addresses| listen_alone(addresses[0]));
    bound.map_err(|it| it.error)
}

/// Calls `bind` with `[::]` in place of `0.0.0.0`, and with `addresses` if that is no option.
pub(super) fn bind_dual_stack<T>(
    addresses: &[SocketAddr],
    bind: impl Fn(&[SocketAddr]) -> Result<T, BindError>,
) -> Result<T, BindError> {
    let port = match addresses {
        [only] if only.ip() == Ipv4Addr::UNSPECIFIED => only.port(),
        _ => return bind(addresses),
    };
    match bind(&[SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))]) {
        Ok(bound) => Ok(bound),
        // Another process must not get this port's IPv6 clients unnoticed.
        Err(mut error) if error.is_taken() => {
            error.address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            Err(error)
        }
        Err(_) => bind(addresses),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what is bound, or else the address in the error, if IPv6 fails with `errno`.
    fn check(address: &str, errno: Option<i32>) -> Result<String, String> {
        let bind = |addresses: &[SocketAddr]| match (addresses[0], errno) {
            (address @ SocketAddr::V6(_), Some(errno)) => Err(BindError {
                address,
                error: io::Error::from_raw_os_error(errno),
            }),
            (address, _) => Ok(address.to_string()),
        };
        let bound = bind_dual_stack(&[address.parse().expect("an address")], bind);
        bound.map_err(|it| it.address.to_string())
    }

    #[test]
    fn the_wildcard_takes_ipv6_where_the_machine_has_it() {
        let (absent, taken) = (Some(libc::EAFNOSUPPORT), Some(libc::EADDRINUSE));

        assert_eq!(check("0.0.0.0:1", None), Ok("[::]:1".into()));
        assert_eq!(check("0.0.0.0:1", absent), Ok("0.0.0.0:1".into()));
        assert_eq!(check("0.0.0.0:1", taken), Err("0.0.0.0:1".into()));
        assert_eq!(check("10.0.0.1:1", None), Ok("10.0.0.1:1".into()));
    }
}
