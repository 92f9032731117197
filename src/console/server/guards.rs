//! The checks of a request's headers that keep other web sites out.
//!
//! A page of another site can make a browser send requests here, and with DNS rebinding it can read
//! the responses. Both work on loopback and without a login.

use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::HeaderMap;

use thalweg_base::Quoted;

use crate::api::{ApiError, Method};

/// Returns the value of a header that may occur at most once.
pub(super) fn single<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, ApiError> {
    let mut values = headers.get_all(name).iter();
    match (values.next().map(|it| it.to_str()), values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(value)), None) => Ok(Some(value)),
        _ => Err(ApiError::bad_request(format!(
            "the header {name} must be ASCII, and occur once"
        ))),
    }
}

/// Checks that `Host` is `localhost`, an address literal or one of `names`. Its port is ignored,
/// since tunnels and containers change it.
pub(super) fn check_host(headers: &HeaderMap, names: &[String]) -> Result<(), ApiError> {
    let missing = || ApiError::bad_request("the header Host is missing");
    let authority = single(headers, "host")?.ok_or_else(missing)?;
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    };
    let bracketed = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let mut names = names.iter().map(String::as_str).chain(["localhost"]);
    if names.any(|name| name.eq_ignore_ascii_case(host))
        || host.parse::<Ipv4Addr>().is_ok()
        || bracketed.is_some_and(|it| it.parse::<Ipv6Addr>().is_ok())
    {
        return Ok(());
    }
    let message = format!(
        "this server does not answer to the name {}; use localhost or an IP address, or start the \
         broker with --console-hosts NAME",
        Quoted(host)
    );
    Err(ApiError::new(403, "foreign_host", message))
}

/// Checks that a browser's request to the API comes from the console's own pages. Other programs
/// send neither header.
pub(super) fn check_origin(headers: &HeaderMap, method: Method) -> Result<(), ApiError> {
    let is_same_site = match single(headers, "sec-fetch-site")? {
        None | Some("same-origin") => true,
        // The user has typed the address.
        Some("none") => method == Method::Get,
        Some(_) => false,
    };
    let host = single(headers, "host")?.unwrap_or_default();
    // Behind a proxy that ends TLS, the scheme differs from this server's.
    let is_same_origin = single(headers, "origin")?.is_none_or(|origin| {
        let authority = (origin.strip_prefix("http://")).or(origin.strip_prefix("https://"));
        authority.is_some_and(|it| it.eq_ignore_ascii_case(host))
    });
    if is_same_site && is_same_origin {
        return Ok(());
    }
    let message = "the request comes from another site; a proxy must pass the header Host on";
    Err(ApiError::new(403, "foreign_origin", message))
}

/// Checks that a change has a JSON body, which no form can send, and no script of another site
/// without a CORS preflight.
pub(super) fn check_content_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let value = single(headers, "content-type")?.unwrap_or_default();
    let media_type = value.split(';').next().unwrap_or_default().trim();
    if media_type.eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    let message = "POST and DELETE need the header Content-Type: application/json";
    Err(ApiError::new(415, "unsupported_media_type", message))
}
