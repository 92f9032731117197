//! The requests and responses of the JSON API, apart from HTTP.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use serde_json::Value;

use thalweg_client::ClientSecurity;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Method {
    /// A request that changes nothing.
    #[default]
    Get,
    Post,
    Delete,
}

/// A request that has passed the checks of host, origin, session and size.
#[derive(Clone, Debug, Default)]
pub struct ApiRequest {
    pub method: Method,
    /// The percent-decoded segments after `/api/v1/`.
    pub path: Vec<String>,
    pub query: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl ApiRequest {
    pub fn segments(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }

    pub(crate) fn is_read_of_records(&self) -> bool {
        matches!(
            (self.method, &self.segments()[..]),
            (Method::Get, ["topics", _, "records"])
                | (Method::Post, ["topics", _, "records", "read"])
        )
    }

    pub(crate) fn is_reset(&self) -> bool {
        matches!(
            self.segments()[..],
            ["group", "reset"] | ["groups", _, "reset"]
        )
    }

    pub(crate) fn can_delete_records(&self) -> bool {
        matches!(
            (self.method, &self.segments()[..]),
            (Method::Delete, ["topics", _]) | (Method::Post, ["topics", _, "empty" | "configs"])
        )
    }

    /// Parses an optional query parameter.
    ///
    /// # Errors
    /// Status 400, with the name of the parameter.
    pub fn parameter<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let parsed = self.query.get(name).map(|text| text.parse()).transpose();
        parsed.map_err(|error| ApiError::bad_request(format!("parameter {name}: {error}")))
    }

    /// Like `parameter`, for one that must be present.
    pub fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, ApiError> {
        let missing = || ApiError::bad_request(format!("parameter {name} is missing"));
        self.parameter(name)?.ok_or_else(missing)
    }
}

/// How to reach the broker as the user who sent a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The `HOST:PORT` of this node's listener.
    pub bootstrap: String,
    pub security: Arc<ClientSecurity>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ApiResponse {
    Json(Value),
    /// A file, which is sent as an attachment.
    Download {
        content_type: &'static str,
        file_name: String,
        /// What the file lacks, in words.
        lacks: Option<String>,
        bytes: Vec<u8>,
    },
}

/// A failed request. It is sent as `{"error": {"code": ..., "message": ...}}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The HTTP status.
    pub status: u16,
    /// A stable name for programs.
    pub code: &'static str,
    pub message: String,
}

impl ApiError {
    pub fn new(status: u16, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status,
            code,
            message: message.into(),
        }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "bad_request", message)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(403, "forbidden", message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(404, "not_found", message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "unavailable", message)
    }
}

/// What the broker lets a user describe. Figures in memory are filtered by it.
#[derive(Clone, Debug)]
pub enum Visibility {
    /// The broker has no authorizer.
    All,
    Only {
        /// Whether the user has Describe on the cluster.
        cluster: bool,
        topics: std::collections::HashSet<String>,
        groups: std::collections::HashSet<String>,
    },
}

impl Visibility {
    pub fn has_cluster(&self) -> bool {
        !matches!(self, Self::Only { cluster: false, .. })
    }

    pub fn has_topic(&self, name: &str) -> bool {
        !matches!(self, Self::Only { topics, .. } if !topics.contains(name))
    }

    pub fn has_group(&self, name: &str) -> bool {
        !matches!(self, Self::Only { groups, .. } if !groups.contains(name))
    }
}
