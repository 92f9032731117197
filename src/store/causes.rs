//! Turns the library's errors into one short line. The library's own text has the request's URL and
//! the response's body, which may hold a signature or a token.

use std::cmp::Reverse;
use std::error::Error;

use object_store::RetryError;
use object_store::client::{HttpError, HttpErrorKind};

pub(crate) const TIMEOUT: &str = "timeout: the store did not respond in time";

/// What the library's error says if a request for a token has failed, and not one to the store.
const CREDENTIAL_REQUESTS: [&str; 3] = ["token request", "AssumeRoleWithWebIdentity", "/api/token"];

const TEXT_CHARS_MAX: usize = 200;
const CODE_BYTES_MAX: usize = 64;
/// A shorter value, such as `true`, is hidden only between quotes, because it occurs in any text.
const SECRET_BYTES_MIN: usize = 6;

/// The name and the value of each option, longest value first.
#[derive(Clone, Default)]
pub(crate) struct Secrets(Vec<(String, String)>);

/// The status of an HTTP response, and the provider's error code in its body.
struct Refusal<'a> {
    status: u16,
    code: Option<&'a str>,
}

impl Secrets {
    pub(crate) fn new<'a>(options: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut all = Vec::from_iter(options.map(|it| (it.0.to_owned(), it.1.to_owned())));
        all.sort_by_key(|(_, value)| Reverse(value.len()));
        Self(all)
    }

    /// Describes why a request has failed.
    pub(crate) fn describe(&self, error: &object_store::Error) -> String {
        let text = error.to_string();
        match CREDENTIAL_REQUESTS.iter().any(|it| text.contains(it)) {
            true => format!("cannot get credentials: {}", self.cause(error)),
            false => self.cause(error),
        }
    }

    fn cause(&self, error: &object_store::Error) -> String {
        if let Some(refusal) = Refusal::of(error) {
            return refusal.describe();
        }
        let root = chain(error).last().map(ToString::to_string);
        let root = self.hide(&root.unwrap_or_default());
        match find::<HttpError>(error).map(HttpError::kind) {
            Some(HttpErrorKind::Timeout) => TIMEOUT.to_owned(),
            Some(HttpErrorKind::Connect) => format!("cannot connect to the store: {root}"),
            Some(_) => format!("the connection to the store failed: {root}"),
            None => root,
        }
    }

    /// Describes why a client cannot be built.
    pub(crate) fn describe_setup(&self, error: &object_store::Error) -> String {
        let mut causes = chain(error).map(ToString::to_string);
        let mut text = causes.nth(1).unwrap_or_else(|| error.to_string());
        if let Some(root) = causes.last().filter(|root| !text.contains(root)) {
            text = format!("{text}: {root}");
        }
        if text == "Account must be specified" {
            text += ": set AZURE_STORAGE_ACCOUNT_NAME or remote.log.storage.option.account_name";
        }
        format!("the options of the store are invalid: {}", self.hide(&text))
    }

    /// Replaces each option's value with its name, and drops any other quoted text, which a parser
    /// may have taken from a credential.
    fn hide(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, value) in &self.0 {
            text = text.replace(&format!("\"{value}\""), &format!("[{name}]"));
            if value.len() >= SECRET_BYTES_MIN {
                text = text.replace(value, &format!("[{name}]"));
            }
        }
        let unquoted = match (text.find('"'), text.rfind('"')) {
            (Some(first), Some(last)) => format!("{}[hidden]{}", &text[..first], &text[last + 1..]),
            _ => text,
        };
        let line = unquoted.chars().take_while(|it| !it.is_control());
        line.take(TEXT_CHARS_MAX).collect()
    }
}

/// Returns whether the store has said that the object does not exist. A status of 404 alone may
/// also come from a missing bucket, or from a server that is no object store.
pub(crate) fn is_missing_object(error: &object_store::Error) -> bool {
    let code = Refusal::of(error).map(|it| it.code);
    matches!(error, object_store::Error::NotFound { .. })
        && matches!(code, None | Some(Some("NoSuchKey" | "BlobNotFound")))
}

impl<'a> Refusal<'a> {
    fn of(error: &'a object_store::Error) -> Option<Self> {
        let response = find::<RetryError>(error)?;
        Some(Self {
            status: response.status()?.as_u16(),
            code: response.body().and_then(code_in),
        })
    }

    fn describe(&self) -> String {
        let cause = match (self.status, self.code.unwrap_or_default()) {
            (_, "NoSuchBucket" | "ContainerNotFound") => "the bucket does not exist",
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "AuthenticationFailed") => {
                "access denied: the credentials are wrong"
            }
            (_, "ExpiredToken") => "access denied: the credentials have expired",
            (_, "RequestTimeTooSkewed") => "access denied: this machine's clock is wrong",
            (_, "AuthorizationHeaderMalformed") | (300..=399, _) => {
                "the bucket is in another region, or at another endpoint"
            }
            (_, "InvalidObjectState" | "BlobArchived") => "the object is archived",
            (401 | 403, _) => "access denied",
            (404, _) => "the bucket or the endpoint is wrong",
            (429, _) | (_, "SlowDown" | "ServerBusy") => "the store throttles requests",
            (507, _) => "the store is full",
            (500.., _) => "the store is unavailable",
            _ => "the store refused the request",
        };
        match self.code {
            Some(code) => format!("{cause} (HTTP {} {code})", self.status),
            None => format!("{cause} (HTTP {})", self.status),
        }
    }
}

/// Returns the error code in a store's XML, or in the JSON of an OAuth server.
fn code_in(body: &str) -> Option<&str> {
    let in_xml = || body.split_once("<Code>")?.1.split('<').next();
    let in_json = || body.split_once("\"error\":")?.1.split('"').nth(1);
    let is_word = |code: &&str| {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || it == b'_';
        (1..=CODE_BYTES_MAX).contains(&code.len()) && code.bytes().all(is_allowed)
    };
    in_xml().or_else(in_json).filter(is_word)
}

fn chain(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &dyn Error), |it| (*it).source())
}

fn find<E: Error + 'static>(error: &object_store::Error) -> Option<&E> {
    chain(error).find_map(|it| it.downcast_ref())
}
