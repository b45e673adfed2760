//! The REST routing table: maps each path and method to an operation.

use http::Method;

/// One method of one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    ServerInfo,
    Health,
    ApiDescription,
    ListConnectors,
    CreateConnector,
    GetConnector,
    DeleteConnector,
    GetConfig,
    PutConfig,
    PatchConfig,
    GetStatus,
    GetDiagnostics,
    GetWarnings,
    GetHistory,
    ListEvents,
    ReadLogs,
    GetLoad,
    GetConnectorLoad,
    GetOverview,
    GetPermissions,
    GetPage,
    ListTasks,
    GetTaskStatus,
    RestartConnector,
    RestartTask,
    PauseConnector,
    ResumeConnector,
    StopConnector,
    GetTopics,
    ResetTopics,
    GetOffsets,
    AlterOffsets,
    ResetOffsets,
    Records(RecordsOperation),
    ListPlugins,
    GetPluginConfig,
    ValidateConfig,
    ListLoggers,
    GetLogger,
    SetLogLevel,
    ReadAudit,
    IssueCertificate,
}

/// Operations for which a worker reads the connector's topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordsOperation {
    Tap,
    ListDeadLetters,
    GetDeadLetter,
    Replay,
    FindOffsets,
}

impl Operation {
    /// Whether the receiving node handles the operation instead of forwarding it to the leader. Each node has its own
    /// audit log, and the web UI must load even without a leader.
    pub(crate) fn is_local(self) -> bool {
        matches!(self, Self::ReadAudit | Self::GetPage | Self::GetPermissions)
    }

    /// Whether the operation reads a request body. Other operations ignore the body.
    pub(crate) fn has_body(self) -> bool {
        matches!(
            self,
            Self::CreateConnector
                | Self::PutConfig
                | Self::PatchConfig
                | Self::AlterOffsets
                | Self::Records(RecordsOperation::Replay)
                | Self::ValidateConfig
                | Self::SetLogLevel
                | Self::IssueCertificate
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

impl Verb {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Route {
    /// `{name}` matches any segment, and `{task}` a 32-bit integer.
    pub(crate) pattern: &'static str,
    pub(crate) verbs: &'static [(Verb, Operation)],
}

pub(crate) const ROUTES: &[Route] = &[
    route("/", &[(Verb::Get, Operation::ServerInfo)]),
    route("/health", &[(Verb::Get, Operation::Health)]),
    route("/openapi.json", &[(Verb::Get, Operation::ApiDescription)]),
    route(
        "/connectors",
        &[
            (Verb::Get, Operation::ListConnectors),
            (Verb::Post, Operation::CreateConnector),
        ],
    ),
    route(
        "/connectors/{name}",
        &[
            (Verb::Get, Operation::GetConnector),
            (Verb::Delete, Operation::DeleteConnector),
        ],
    ),
    route(
        "/connectors/{name}/config",
        &[
            (Verb::Get, Operation::GetConfig),
            (Verb::Put, Operation::PutConfig),
            (Verb::Patch, Operation::PatchConfig),
        ],
    ),
    route("/connectors/{name}/status", &[(Verb::Get, Operation::GetStatus)]),
    // Not in Kafka Connect.
    route(
        "/connectors/{name}/diagnostics",
        &[(Verb::Get, Operation::GetDiagnostics)],
    ),
    route(
        "/connectors/{name}/warnings",
        &[(Verb::Get, Operation::GetWarnings)],
    ),
    route(
        "/connectors/{name}/history",
        &[(Verb::Get, Operation::GetHistory)],
    ),
    route("/connectors/{name}/events", &[(Verb::Get, Operation::ListEvents)]),
    route("/events", &[(Verb::Get, Operation::ListEvents)]),
    route("/connectors/{name}/logs", &[(Verb::Get, Operation::ReadLogs)]),
    route("/load", &[(Verb::Get, Operation::GetLoad)]),
    route(
        "/connectors/{name}/load",
        &[(Verb::Get, Operation::GetConnectorLoad)],
    ),
    route("/overview", &[(Verb::Get, Operation::GetOverview)]),
    route("/permissions", &[(Verb::Get, Operation::GetPermissions)]),
    route("/ui", &[(Verb::Get, Operation::GetPage)]),
    route("/ui/{name}", &[(Verb::Get, Operation::GetPage)]),
    route("/connectors/{name}/tasks", &[(Verb::Get, Operation::ListTasks)]),
    route(
        "/connectors/{name}/tasks/{task}/status",
        &[(Verb::Get, Operation::GetTaskStatus)],
    ),
    route(
        "/connectors/{name}/tasks/{task}/restart",
        &[(Verb::Post, Operation::RestartTask)],
    ),
    route(
        "/connectors/{name}/restart",
        &[(Verb::Post, Operation::RestartConnector)],
    ),
    route(
        "/connectors/{name}/pause",
        &[(Verb::Put, Operation::PauseConnector)],
    ),
    route(
        "/connectors/{name}/resume",
        &[(Verb::Put, Operation::ResumeConnector)],
    ),
    route(
        "/connectors/{name}/stop",
        &[(Verb::Put, Operation::StopConnector)],
    ),
    route("/connectors/{name}/topics", &[(Verb::Get, Operation::GetTopics)]),
    route(
        "/connectors/{name}/topics/reset",
        &[(Verb::Put, Operation::ResetTopics)],
    ),
    route(
        "/connectors/{name}/offsets",
        &[
            (Verb::Get, Operation::GetOffsets),
            (Verb::Patch, Operation::AlterOffsets),
            (Verb::Delete, Operation::ResetOffsets),
        ],
    ),
    route(
        "/connectors/{name}/offsets/at",
        &[(Verb::Get, Operation::Records(RecordsOperation::FindOffsets))],
    ),
    route(
        "/connectors/{name}/records",
        &[(Verb::Get, Operation::Records(RecordsOperation::Tap))],
    ),
    route(
        "/connectors/{name}/dead-letters",
        &[(Verb::Get, Operation::Records(RecordsOperation::ListDeadLetters))],
    ),
    route(
        "/connectors/{name}/dead-letters/letter",
        &[(Verb::Get, Operation::Records(RecordsOperation::GetDeadLetter))],
    ),
    route(
        "/connectors/{name}/dead-letters/replay",
        &[(Verb::Post, Operation::Records(RecordsOperation::Replay))],
    ),
    route("/connector-plugins", &[(Verb::Get, Operation::ListPlugins)]),
    route(
        "/connector-plugins/{name}/config",
        &[(Verb::Get, Operation::GetPluginConfig)],
    ),
    route(
        "/connector-plugins/{name}/config/validate",
        &[(Verb::Put, Operation::ValidateConfig)],
    ),
    route("/admin/audit", &[(Verb::Get, Operation::ReadAudit)]),
    route(
        "/admin/certificates",
        &[(Verb::Post, Operation::IssueCertificate)],
    ),
    route("/admin/loggers", &[(Verb::Get, Operation::ListLoggers)]),
    route(
        "/admin/loggers/{name}",
        &[
            (Verb::Get, Operation::GetLogger),
            (Verb::Put, Operation::SetLogLevel),
        ],
    ),
];

const fn route(pattern: &'static str, verbs: &'static [(Verb, Operation)]) -> Route {
    Route { pattern, verbs }
}

/// The values of a route's placeholders.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Parameters {
    /// The name of a connector, plugin, logger or web UI file.
    pub(crate) name: String,
    /// `None` if the segment is not a 32-bit integer, which results in 404.
    pub(crate) task: Option<i32>,
}

impl Route {
    /// Returns the operation for a method, or `None` for 405.
    pub(crate) fn operation(&self, method: &Method) -> Option<Operation> {
        // HEAD is handled like GET. The body is dropped when the response is sent.
        let method = if *method == Method::HEAD {
            &Method::GET
        } else {
            method
        };
        self.verbs
            .iter()
            .find(|(verb, _)| verb.as_str() == method.as_str())
            .map(|(_, operation)| *operation)
    }

    /// The supported methods, for the `Allow` header.
    pub(crate) fn methods(&self) -> Vec<&'static str> {
        let verbs = self.verbs.iter().map(|(verb, _)| verb.as_str());
        let head = verbs.clone().find(|verb| *verb == "GET").map(|_| "HEAD");
        head.into_iter().chain(verbs).chain(["OPTIONS"]).collect()
    }

    fn parameters(&self, segments: &[String]) -> Option<Parameters> {
        let pattern = self.pattern.split('/').filter(|part| !part.is_empty());
        if pattern.clone().count() != segments.len() {
            return None;
        }
        let mut parameters = Parameters::default();
        for (part, segment) in pattern.zip(segments) {
            match part {
                "{name}" if !segment.is_empty() => parameters.name.clone_from(segment),
                "{task}" if !segment.is_empty() => parameters.task = segment.parse().ok(),
                literal if literal == segment => {}
                _ => return None,
            }
        }
        Some(parameters)
    }
}

/// Finds the route that matches the segments, or `None` for 404.
pub(crate) fn find(segments: &[String]) -> Option<(&'static Route, Parameters)> {
    ROUTES
        .iter()
        .find_map(|route| Some((route, route.parameters(segments)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str) -> Option<(&'static str, Parameters)> {
        let segments = super::super::path::segments(path).unwrap();
        find(&segments).map(|(route, parameters)| (route.pattern, parameters))
    }

    fn named(name: &str) -> Parameters {
        Parameters {
            name: name.to_owned(),
            task: None,
        }
    }

    #[test]
    fn every_path_is_found_by_its_shape() {
        assert_eq!(found("/"), Some(("/", Parameters::default())));
        assert_eq!(
            found("/connectors/"),
            Some(("/connectors", Parameters::default()))
        );
        assert_eq!(
            found("/connectors/a%2Fb/config"),
            Some(("/connectors/{name}/config", named("a/b")))
        );
        assert_eq!(
            found("/connectors/config"),
            Some(("/connectors/{name}", named("config")))
        );
        assert_eq!(
            found("/connector-plugins/Cast%24Value/config/validate"),
            Some(("/connector-plugins/{name}/config/validate", named("Cast$Value")))
        );
        for path in [
            "/nope",
            "//connectors",
            "/connectors//config",
            "/connectors/a/tasks-config",
            "/connectors/a/b/c",
        ] {
            assert_eq!(found(path), None, "{path}");
        }
    }

    #[test]
    fn a_task_is_a_number_of_32_bits_or_there_is_no_such_path() {
        let task = |text: &str| {
            found(&format!("/connectors/c/tasks/{text}/status"))
                .unwrap()
                .1
                .task
        };
        assert_eq!(task("0"), Some(0));
        assert_eq!(task("-1"), Some(-1));
        assert_eq!(task("x"), None);
        assert_eq!(task("2147483648"), None);
    }

    #[test]
    fn head_is_known_where_get_is() {
        let (route, _) = find(&["connectors".to_owned()]).unwrap();
        assert_eq!(route.operation(&Method::HEAD), Some(Operation::ListConnectors));
        assert_eq!(route.operation(&Method::PATCH), None);
        assert_eq!(route.methods(), ["HEAD", "GET", "POST", "OPTIONS"]);
        let (route, _) = find(&["connectors".to_owned(), "a".to_owned(), "pause".to_owned()]).unwrap();
        assert_eq!(route.operation(&Method::HEAD), None);
        assert_eq!(route.methods(), ["PUT", "OPTIONS"]);
    }
}
