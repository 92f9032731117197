//! The OpenAPI description has the routes, parameters and fields that a broker has.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::browser::{Browser, acl, column};
use super::{ANY_PORT, Node, PASSWORD};
use crate::support::wait_for;

struct Description(Value);

struct Operation<'a> {
    method: String,
    path: &'a str,
    details: &'a Value,
}

impl Operation<'_> {
    /// Returns the schema and the example of the request's body, or null.
    fn body(&self) -> &Value {
        &self.details["requestBody"]["content"]["application/json"]
    }
}

impl Description {
    fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        entries(&self.0["paths"]).flat_map(|(path, methods)| {
            entries(methods).map(|(method, details)| Operation {
                method: method.to_uppercase(),
                path,
                details,
            })
        })
    }

    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        let target = |it: &str| self.0.pointer(&it[1..]).expect("a valid reference");
        value["$ref"].as_str().map_or(value, target)
    }

    /// Returns the path and query, with the example of each required parameter.
    fn example_route(&self, operation: &Operation<'_>) -> String {
        let mut route = format!("{}?", &operation.path[1..]);
        let parameters = items(&operation.details["parameters"]).map(|it| self.resolve(it));
        for parameter in parameters.filter(|it| it["required"] == true) {
            let [name, value] =
                ["name", "example"].map(|it| parameter[it].to_string().replace('"', ""));
            route = match parameter["in"].as_str() {
                Some("path") => route.replace(&format!("{{{name}}}"), &value),
                _ => format!("{route}{name}={value}&"),
            };
        }
        route
    }

    /// Lists the places where `value` has a field or a type that `schema` does not describe.
    fn mismatches(&self, schema: &Value, value: &Value, at: &str) -> Vec<String> {
        let schema = self.resolve(schema);
        if *schema == json!({}) {
            return Vec::new();
        }
        let choices = items(&schema["anyOf"]).map(|it| self.mismatches(it, value, at));
        if let Some(closest) = choices.min_by_key(Vec::len) {
            return closest;
        }
        let mut types = items(&schema["type"]).chain([&schema["type"]]);
        let is_valid = types.any(|it| has_type(value, it))
            && schema["enum"]
                .as_array()
                .is_none_or(|it| it.contains(value))
            && items(&schema["required"]).all(|it| entries(value).any(|(name, _)| it == name));
        if !is_valid {
            return vec![format!("{at} is {value}")];
        }
        let of_fields = entries(value).flat_map(|(name, field)| {
            let named = schema["properties"].get(name);
            let schema = named.unwrap_or(&schema["additionalProperties"]);
            self.mismatches(schema, field, &format!("{at}.{name}"))
        });
        let of_items = items(value).flat_map(|it| self.mismatches(&schema["items"], it, at));
        of_fields.chain(of_items).collect()
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn has_type(value: &Value, name: &Value) -> bool {
    match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || (name == "integer" && !number.is_f64()),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    }
}

/// Returns the names that the error about an unknown field or parameter lists.
fn allowed_names(error: &Value) -> BTreeSet<String> {
    let message = error["error"]["message"].as_str().expect("an error");
    let parts = message.split_once("there are ");
    let (_, names) = parts.or(message.split_once("object with ")).expect(message);
    names.split(", ").map(str::to_owned).collect()
}

/// Lists what the description lacks of the response to `GET path`.
pub fn mismatches_of_get(browser: &Browser, path: &str) -> Vec<String> {
    let api = Description(browser.get("openapi.json").ok());
    let success = &api.0["paths"][path]["get"]["responses"]["200"];
    let schema = &success["content"]["application/json"]["schema"];
    api.mismatches(schema, &browser.get(&path[1..]).ok(), path)
}

/// Creates what the examples name, unless it exists.
fn create_examples(admin: &Browser) {
    admin.post("topics", &json!({"name": "orders"}));
    let record = json!({"key": {"base64": "/w=="}, "value": "{}", "headers": [{"name": "h"}]});
    admin
        .post("topics/orders/records", &json!({ "records": [record] }))
        .ok();
    let reset = json!({"topic": "orders", "to": "earliest", "execute": true});
    admin.post("groups/billing/reset", &reset).ok();
    admin
        .post("acls", &acl("bob", "Read", "Topic", "orders"))
        .ok();
}

#[test]
fn the_description_has_exactly_the_routes_and_the_inputs_of_the_server() {
    let node = Node::open(&ANY_PORT);
    let browser = node.browser();
    let api = Description(browser.get("openapi.json").ok());

    let routes = &browser.get("").ok()["routes"];
    let served = column(routes, "method")
        .into_iter()
        .zip(column(routes, "path"));
    let described = api
        .operations()
        .map(|it| (it.method, format!("/api/v1{}", it.path)));
    assert_eq!(BTreeSet::from_iter(served), described.collect());

    for it in api
        .operations()
        .filter(|it| it.method != "GET" && it.path != "/session")
    {
        let reply = browser.change(&it.method, &api.example_route(&it), &json!({"x": 1}));
        let fields = entries(&api.resolve(&it.body()["schema"])["properties"]);
        let fields = fields.map(|(name, _)| name.clone());
        assert_eq!(allowed_names(&reply.json), fields.collect(), "{}", it.path);
    }
    let read = &api.0["paths"]["/topics/{topic}/records"]["get"];
    let parameters = items(&read["parameters"]).filter_map(|it| it["name"].as_str());
    let reply = browser.get("topics/orders/records?x=1");
    assert_eq!(
        allowed_names(&reply.json),
        parameters.map(str::to_owned).collect()
    );
}

#[test]
fn each_example_succeeds_and_its_response_has_only_described_fields() {
    let node = Node::secured("SASL_SSL", "", &ANY_PORT);
    let api = Description(node.browser().get("openapi.json").ok());
    // Unlike a token, this outlasts the example that logs out.
    let admin = node.browser().basic("admin", PASSWORD);
    for name in ["alice", "bob"] {
        admin
            .post("users", &json!({"name": name, "password": "secret"}))
            .ok();
    }
    create_examples(&admin);
    wait_for("the figures", || admin.names("groups").pop());
    let mut operations: Vec<_> = api.operations().collect();
    operations.sort_by_key(|it| it.method != "GET");

    let mut found = BTreeSet::new();
    for it in operations {
        let (route, example) = (api.example_route(&it), &it.body()["example"]);
        let reply = if it.method == "GET" {
            admin.get(&route)
        } else {
            create_examples(&admin);
            found.extend(api.mismatches(&it.body()["schema"], example, it.path));
            admin.change(&it.method, &route, example)
        };
        let schema = &it.details["responses"]["200"]["content"]["application/json"]["schema"];
        found.extend(api.mismatches(schema, &reply.ok(), it.path));
    }

    assert!(found.is_empty(), "openapi.json lacks: {found:#?}");
    let named = &api.0["components"]["schemas"]["Named"];
    assert_eq!(
        api.mismatches(named, &json!({"name": 1, "x": 1}), "").len(),
        2
    );
}
