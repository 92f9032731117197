//! Builds HTTP responses, each with the headers that keep its content inert in a browser.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::StatusCode;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::header::{
    CONTENT_DISPOSITION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE,
};
use serde_json::json;

use crate::api::{ApiError, ApiResponse};

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
pub(super) const JSON: &str = "application/json";

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'self'; img-src 'self' data:; object-src 'none'; base-uri 'none'; \
         form-action 'self'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) type Response = hyper::Response<Whole>;

/// A body that is in memory.
pub(super) struct Whole(Option<Bytes>);

impl Body for Whole {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(|bytes| Ok(Frame::data(bytes))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.as_ref().map_or(0, Bytes::len) as u64)
    }
}

pub(super) fn new(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Whole(Some(body.into())));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(super) fn of_api(answer: ApiResponse) -> Response {
    match answer {
        ApiResponse::Json(value) => new(200, JSON, value.to_string()),
        ApiResponse::Download {
            content_type,
            file_name,
            lacks,
            bytes,
        } => {
            let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
            let name = file_name.replace(|letter| !is_plain(letter), "_");
            let attachment = HeaderValue::try_from(format!("attachment; filename=\"{name}\""));
            let attachment = attachment.expect("the name is plain");
            let mut response = new(200, content_type, bytes);
            (response.headers_mut()).insert(CONTENT_DISPOSITION, attachment);
            if let Some(lacks) = lacks.and_then(|it| HeaderValue::try_from(it).ok()) {
                response.headers_mut().insert("thalweg-lacks", lacks);
            }
            response
        }
    }
}

pub(super) fn of_error(error: &ApiError) -> Response {
    let body = json!({"error": {"code": error.code, "message": error.message}});
    let mut response = new(error.status, JSON, body.to_string());
    let headers = response.headers_mut();
    match error.status {
        // Not Basic: a browser would keep the password, and send it for any site's requests.
        401 => headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
        429 | 503 => headers.insert(RETRY_AFTER, HeaderValue::from_static("1")),
        _ => None,
    };
    response
}
