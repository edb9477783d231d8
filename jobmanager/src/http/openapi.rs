//! Assembles the OpenAPI document from the schemas that utoipa derives for the types of the handlers.

use std::collections::BTreeMap;

use axum::http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use utoipa::openapi::path::Parameter;
use weir_access::calls::Who;
use weir_api_json::ErrorInfo;

use super::call::access_rule;
use super::reply::JSON;

/// The description of one route.
pub(super) struct Operation<'a> {
    /// The full path of the handler function.
    pub(super) handler: &'a str,
    pub(super) summary: &'a str,
    /// The gRPC method whose access rule applies.
    pub(super) rule: &'a str,
    pub(super) parameters: Vec<Parameter>,
    pub(super) body: Option<Value>,
    pub(super) is_body_required: bool,
    /// The media types and schemas of a successful response.
    pub(super) content: Value,
}

/// The body of every unsuccessful response.
#[derive(Serialize, ToSchema)]
struct ErrorResponse {
    error: ErrorInfo,
}

/// An OpenAPI document under construction.
#[derive(Default)]
pub(super) struct Document {
    paths: BTreeMap<String, BTreeMap<String, Value>>,
    schemas: BTreeMap<String, Value>,
}

impl Document {
    /// Registers the schema of `T` and those that it depends on, and returns a reference to it.
    pub(super) fn reference<T: ToSchema>(&mut self) -> Value {
        let name = T::name();
        if !self.schemas.contains_key(name.as_ref()) {
            let mut schemas = vec![(name.to_string(), T::schema())];
            T::schemas(&mut schemas);
            for (name, schema) in schemas {
                self.schemas.entry(name).or_insert_with(|| json!(schema));
            }
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    pub(super) fn add(&mut self, method: &Method, path: &str, operation: Operation<'_>) {
        let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<Value> = names.map(path_parameter).collect();
        parameters.extend(operation.parameters.iter().map(|parameter| json!(parameter)));
        if !method.is_safe() {
            parameters.push(json!({ "$ref": "#/components/parameters/IdempotencyKey" }));
        }
        let requirement = match access_rule(operation.rule).map(|rule| rule.who) {
            Some(Who::Anybody) => "Requires a login.".to_owned(),
            Some(Who::Role(role)) => format!("Requires at least the role {role}."),
            _ => "Requires an admin.".to_owned(),
        };
        let mut handler = operation.handler.rsplit("::");
        let mut value = json!({
            "operationId": handler.next(),
            "tags": [handler.next()],
            "summary": operation.summary,
            "description": requirement,
            "parameters": parameters,
            "responses": {
                "200": { "description": "Success.", "content": operation.content },
                "4XX": { "$ref": "#/components/responses/Error" },
                "5XX": { "$ref": "#/components/responses/Error" },
            },
        });
        if let Some(schema) = operation.body {
            value["requestBody"] =
                json!({ "required": operation.is_body_required, "content": { JSON: { "schema": schema } } });
        }
        self.paths.entry(path.to_owned()).or_default().insert(method.as_str().to_ascii_lowercase(), value);
    }

    pub(super) fn finish(mut self) -> Value {
        let error =
            json!({ "description": "An error.", "content": { JSON: { "schema": self.reference::<ErrorResponse>() } } });
        let key = json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "A unique value that makes it safe to send the request again.",
            "schema": { "type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$" },
        });
        json!({
            "openapi": "3.1.0",
            "info": { "title": "Weir", "version": env!("CARGO_PKG_VERSION") },
            // The URL is relative to the document, so it is also correct below the path prefix of a proxy.
            "servers": [{ "url": "../.." }],
            "security": [{ "token": [] }],
            "paths": self.paths,
            "components": {
                "schemas": self.schemas,
                "parameters": { "IdempotencyKey": key },
                "responses": { "Error": error },
                "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            },
        })
    }
}

fn path_parameter(name: &str) -> Value {
    let description = match name {
        "job" | "snapshot" | "to" => "An id, a unique prefix of an id, or a name.".to_owned(),
        "level" => "`cluster`, `namespace:NAME`, `owner:NAME` or `job:NAMESPACE/NAME`.".to_owned(),
        "key" => "The idempotency key of the request.".to_owned(),
        "member" | "token" | "transaction" => format!("The id of the {name}."),
        _ => format!("The name of the {name}."),
    };
    json!({ "name": name, "in": "path", "required": true, "description": description, "schema": { "type": "string" } })
}
