//! The declaration of an API operation: its access rule, gRPC methods, REST route, forwarding and documentation.

use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::app::App;
use crate::guard::{Need, Rule, Target};
use crate::rest::MAX_BODY_BYTES;
use crate::rest::body::BodyError;
use crate::rest::query::{Query, bad_query};
use crate::rest::reply::{ErrorMessage, RestError};

/// Descriptions of errors that many operations share.
pub(super) const NO_CONNECTOR: &str = "The connector does not exist.";
pub(super) const TAKEN_OVER: &str =
    "The connector is stopped, and another one uses its replication slot or a similar resource.";
pub(super) const NO_WORKER: &str =
    "No worker is connected, or the control plane has no leader. See `Retry-After`.";
pub(super) const INVALID_CONFIG: &str =
    "The body, the name or the configuration is invalid. The message lists every configuration error.";

pub(crate) type Answer = Result<Response, RestError>;
pub(crate) type Handler = Box<dyn Fn(Call) -> BoxFuture<'static, Answer> + Send + Sync>;
pub(crate) type NameInBody = fn(&[u8]) -> Result<String, BodyError>;
pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// A REST request, as its handler receives it.
pub(crate) struct Call {
    pub(crate) app: App,
    /// The `{name}` in the path: a connector, plugin, logger, worker or web UI file. Empty if the route has none.
    pub(crate) name: String,
    /// The `{task}` in the path, if it is a 32-bit integer.
    pub(crate) task: Option<i32>,
    /// The `{number}` of a verification in the path, if it is an unsigned integer.
    pub(crate) number: Option<u64>,
    /// The raw request path, not decoded.
    pub(crate) path: String,
    pub(crate) query: Query,
    /// The scheme and host by which the caller reached this server.
    pub(crate) base_url: String,
    /// The worker that proxied the request, or `None` if the client called this node directly.
    pub(crate) worker: Option<String>,
    pub(crate) body: Bytes,
    /// All operations, for the handlers that describe the API.
    pub(crate) operations: &'static [Operation],
}

/// The node that executes an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Executor {
    Leader,
    /// The leader, but only if the node that received the request is the leader or receives its Raft messages. For REST
    /// only.
    LeaderIfReplicating,
    /// The node that receives the request.
    Receiver,
}

pub(crate) struct Operation {
    pub(crate) rule: Rule,
    pub(crate) executor: Executor,
    /// The operation's gRPC methods, as `Service/Method` without the package `towpath.v1`.
    pub(crate) grpc: Vec<&'static str>,
    pub(crate) route: Option<Route>,
}

/// The REST side of an operation.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path pattern. `{name}` matches any segment, `{task}` a 32-bit integer, and `{number}` an unsigned one.
    pub(crate) pattern: &'static str,
    /// The OpenAPI operation ID.
    pub(crate) id: &'static str,
    pub(crate) handler: Handler,
    pub(crate) max_body_bytes: usize,
    /// Extracts the request's target from its body for authorization, if the path does not name the target.
    pub(crate) name_in_body: Option<NameInBody>,
    pub(super) summary: &'static str,
    pub(super) description: Option<&'static str>,
    /// Whether Kafka Connect lacks this route.
    pub(super) is_extension: bool,
    /// See [`Operation::strict`].
    pub(crate) is_strict: bool,
    pub(super) query: Vec<Parameter>,
    pub(crate) body: Option<SchemaOf>,
    pub(super) responses: Vec<(u16, &'static str, Content)>,
}

pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) schema: SchemaOf,
    pub(super) default: Option<bool>,
    pub(super) is_required: bool,
}

/// The body of a response.
pub(super) enum Content {
    Empty,
    Json(SchemaOf),
    /// A file with one of these media types.
    File(&'static [&'static str]),
}

impl Operation {
    /// Declares an operation that the leader executes. `action` names it in the audit log and in denials.
    pub(super) fn new(action: &'static str, need: Need) -> Self {
        Self {
            rule: Rule::new(action, need),
            executor: Executor::Leader,
            grpc: Vec::new(),
            route: None,
        }
    }

    /// Declares an operation that is written to the audit log even when it is allowed.
    pub(super) fn audited(action: &'static str, need: Need) -> Self {
        let mut operation = Self::new(action, need);
        operation.rule.is_audited = true;
        operation
    }

    /// Declares a target other than a connector, for the guard and the audit log.
    pub(super) fn target(mut self, target: Target) -> Self {
        self.rule.target = target;
        self
    }

    pub(super) fn runs_on(self, executor: Executor) -> Self {
        Self { executor, ..self }
    }

    pub(super) fn grpc(mut self, method: &'static str) -> Self {
        self.grpc.push(method);
        self
    }

    /// Adds the REST route, written as `METHOD /pattern`. The methods below describe this route.
    pub(super) fn rest<F: Future<Output = Answer> + Send + 'static>(
        mut self,
        route: &'static str,
        id: &'static str,
        handler: impl Fn(Call) -> F + Send + Sync + 'static,
    ) -> Self {
        let (method, pattern) = route.split_once(' ').expect("a route is `METHOD /pattern`");
        self.route = Some(Route {
            method: method.parse().expect("a route begins with an HTTP method"),
            pattern,
            id,
            handler: Box::new(move |call| Box::pin(handler(call))),
            max_body_bytes: MAX_BODY_BYTES,
            name_in_body: None,
            summary: "",
            description: None,
            is_extension: false,
            is_strict: false,
            query: Vec::new(),
            body: None,
            responses: Vec::new(),
        });
        self
    }

    pub(super) fn summary(self, summary: &'static str) -> Self {
        self.with_route(|route| route.summary = summary)
    }

    pub(super) fn description(self, description: &'static str) -> Self {
        self.with_route(|route| route.description = Some(description))
    }

    pub(super) fn not_in_kafka_connect(self) -> Self {
        self.with_route(|route| route.is_extension = true)
    }

    /// Rejects an undeclared parameter or body, which Kafka Connect would ignore, because it may be a misplaced
    /// `dry_run`.
    pub(super) fn strict(self) -> Self {
        self.with_route(|route| route.is_strict = true)
    }

    pub(super) fn query<T: JsonSchema>(self, name: &'static str, description: &'static str) -> Self {
        self.with_route(|route| route.query.push(Parameter::new::<T>(name, description)))
    }

    pub(super) fn required_query<T: JsonSchema>(self, name: &'static str, description: &'static str) -> Self {
        let mut parameter = Parameter::new::<T>(name, description);
        parameter.is_required = true;
        self.with_route(|route| route.query.push(parameter))
    }

    pub(super) fn flag(self, name: &'static str, default: bool, description: &'static str) -> Self {
        let mut parameter = Parameter::new::<bool>(name, description);
        parameter.default = Some(default);
        self.with_route(|route| route.query.push(parameter))
    }

    /// Declares a JSON request body. Routes without one ignore the body.
    pub(super) fn body<T: JsonSchema>(self) -> Self {
        self.with_route(|route| route.body = Some(SchemaGenerator::subschema_for::<T>))
    }

    pub(super) fn max_body_bytes(self, bytes: usize) -> Self {
        self.with_route(|route| route.max_body_bytes = bytes)
    }

    pub(super) fn name_in_body(self, find: NameInBody) -> Self {
        self.with_route(|route| route.name_in_body = Some(find))
    }

    pub(super) fn returns<T: JsonSchema>(self, status: u16, description: &'static str) -> Self {
        self.responds(
            status,
            description,
            Content::Json(SchemaGenerator::subschema_for::<T>),
        )
    }

    pub(super) fn returns_nothing(self, status: u16, description: &'static str) -> Self {
        self.responds(status, description, Content::Empty)
    }

    pub(super) fn error(self, status: u16, description: &'static str) -> Self {
        self.returns::<ErrorMessage<'_>>(status, description)
    }

    pub(super) fn responds(self, status: u16, description: &'static str, content: Content) -> Self {
        self.with_route(|route| route.responses.push((status, description, content)))
    }

    fn with_route(mut self, change: impl FnOnce(&mut Route)) -> Self {
        change(
            self.route
                .as_mut()
                .expect("`rest` comes before the description of the route"),
        );
        self
    }
}

impl Route {
    pub(crate) fn reject_undeclared(&self, query: &Query, body: &[u8]) -> Result<(), RestError> {
        let known: Vec<_> = self.query.iter().map(|parameter| parameter.name).collect();
        let problem = match query.names().find(|name| !known.contains(name)) {
            Some(name) => format!("The query parameter `{name}` is unknown"),
            None if self.body.is_none() && !body.is_empty() => "The request must have no body".to_owned(),
            None => return Ok(()),
        };

        let advice = if known.is_empty() {
            "this operation has no query parameters".to_owned()
        } else {
            format!("use the query parameters `{}`", known.join("`, `"))
        };
        Err(bad_query(format!("{problem}; {advice}. Nothing was changed")).into())
    }
}

impl Parameter {
    fn new<T: JsonSchema>(name: &'static str, description: &'static str) -> Self {
        Self {
            name,
            description,
            schema: SchemaGenerator::subschema_for::<T>,
            default: None,
            is_required: false,
        }
    }
}
