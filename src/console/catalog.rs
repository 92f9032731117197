//! The list of the API's routes, and their OpenAPI description.
//!
//! The server refuses a request that is not in the list, so no route can lack a description.
//! `tests/console/openapi.rs` calls each described route, and checks the fields of its response.

use serde_json::{Value, json};

use crate::api::Method::{self, Delete, Get, Post};
use crate::api::{ApiError, ApiRequest};

pub(crate) const API_PREFIX: &str = "/api/v1/";
pub(crate) const OPENAPI: &str = include_str!("openapi.json");

const ROUTES: &[Route] = &[
    route(Get, ""),
    route(Get, "openapi.json"),
    route(Get, "session"),
    route(Post, "session"),
    route(Delete, "session"),
    route(Get, "overview"),
    route(Get, "history"),
    route(Get, "cluster").needs("Describe on the cluster"),
    route(Get, "nodes").needs("Describe on the cluster"),
    route(Get, "clients").needs("Describe on the cluster"),
    route(Get, "latency").needs("Describe on the cluster"),
    route(Get, "security").needs("Describe on the cluster"),
    route(Get, "nodes/{node}/configs").needs("DescribeConfigs on the cluster"),
    route(Get, "topics"),
    route(Post, "topics").needs("Create on the topic or the cluster"),
    route(Get, "topics/{topic}")
        .needs("Describe on the topic, and DescribeConfigs for its configs"),
    route(Delete, "topics/{topic}").needs("Delete on the topic"),
    route(Get, "topics/{topic}/traffic").needs("Describe on the topic"),
    route(Post, "topics/{topic}/configs").needs("AlterConfigs on the topic"),
    route(Post, "topics/{topic}/partitions").needs("Alter on the topic"),
    route(Post, "topics/{topic}/empty").needs("Delete on the topic"),
    route(Get, "topics/{topic}/records").needs("Read on the topic"),
    route(Post, "topics/{topic}/records").needs("Write on the topic"),
    route(Post, "topics/{topic}/records/read").needs("Read on the topic"),
    route(Get, "groups"),
    route(Get, "groups/{group}").needs("Describe on the group"),
    route(Delete, "groups/{group}").needs("Delete on the group"),
    route(Post, "groups/{group}/reset").needs("Read on the group and its topics"),
    route(Get, "group").needs("Describe on the group"),
    route(Delete, "group").needs("Delete on the group"),
    route(Post, "group/reset").needs("Read on the group and its topics"),
    route(Get, "mirror").needs("Read on _thalweg_mirror, and DescribeConfigs on the copies"),
    route(Get, "users").needs("Describe on the cluster"),
    route(Post, "users").needs("Alter on the cluster"),
    route(Delete, "users").needs("Alter on the cluster"),
    route(Get, "acls").needs("Describe on the cluster"),
    route(Post, "acls").needs("Alter on the cluster"),
    route(Delete, "acls").needs("Alter on the cluster"),
];

pub(crate) struct Route {
    method: Method,
    /// The path after `API_PREFIX`. A segment in braces stands for any name.
    path: &'static str,
    /// The permission that the index and the message about a denial name. It is not checked here.
    pub needed_acls: Option<&'static str>,
}

impl Route {
    const fn needs(mut self, acls: &'static str) -> Self {
        self.needed_acls = Some(acls);
        self
    }

    fn matches(&self, request: &ApiRequest) -> bool {
        let segments = || self.path.split('/');
        self.method == request.method
            && segments().count() == request.path.len()
            && (segments().zip(&request.path))
                .all(|(part, given)| part.starts_with('{') || part == given)
    }
}

pub(crate) fn find(request: &ApiRequest) -> Result<&'static Route, ApiError> {
    let found = ROUTES.iter().find(|it| it.matches(request));
    found.ok_or_else(no_such_route)
}

pub(crate) fn no_such_route() -> ApiError {
    ApiError::not_found(format!(
        "the API has no such path, or not with this method; GET {API_PREFIX} lists the routes"
    ))
}

/// Returns the response of `GET /api/v1/`.
pub(crate) fn index() -> Value {
    let routes = ROUTES.iter().map(|it| {
        let method = match it.method {
            Get => "GET",
            Post => "POST",
            Delete => "DELETE",
        };
        let path = format!("{API_PREFIX}{}", it.path);
        json!({"method": method, "path": path, "needs": it.needed_acls})
    });
    json!({"openapi": format!("{API_PREFIX}openapi.json"), "routes": routes.collect::<Value>()})
}

const fn route(method: Method, path: &'static str) -> Route {
    Route {
        method,
        path,
        needed_acls: None,
    }
}
