//! Errors of reading connector documents.

use std::io;
use std::path::PathBuf;

use towpath_config_files::properties::PropertiesError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DocumentError {
    #[error("Given file does not exist: {}", .0.display())]
    Missing(PathBuf),
    #[error("{origin} cannot be read")]
    Read { origin: String, source: io::Error },
    #[error("directory `{}` holds no connector in a .json, .yaml, .yml or .properties file", .0.display())]
    EmptyDirectory(PathBuf),
    #[error("{origin} holds no document")]
    Empty { origin: String },
    #[error("the files hold no connector")]
    NoConnector,
    #[error("{origin} is not valid JSON")]
    Json {
        origin: String,
        source: serde_json::Error,
    },
    #[error("{origin} is not valid YAML")]
    Yaml {
        origin: String,
        source: yaml_serde::Error,
    },
    #[error("{origin} is not a valid properties file")]
    Properties { origin: String, source: PropertiesError },
    #[error(
        "{origin} is not a connector: it must be an object with `name` and `config`, a plain configuration, or a \
         `KafkaConnector`"
    )]
    Shape { origin: String },
    #[error(
        "{origin} has no `connector.class`, so it may not be a connector; to delete by name, use `kcctl delete connector`"
    )]
    NoClass { origin: String },
    #[error("{origin}: the value of `{key}` must be {expected}")]
    Value {
        origin: String,
        key: String,
        expected: &'static str,
    },
    #[error("{origin}: the `{key}` cannot be used")]
    State {
        origin: String,
        key: &'static str,
        source: towpath_types::UnknownWord,
    },
    #[error("{origin}: a `KafkaConnector` needs `{field}`")]
    MissingField { origin: String, field: &'static str },
    #[error("{origin} must hold one name that consists of letters, digits, `.`, `_`, `-` and `/`")]
    SourceName { origin: String },
    #[error(
        "connector \"{name}\" is defined twice, in {first} and in {second}; remove one, or name only one directory"
    )]
    Duplicate {
        name: String,
        first: String,
        second: String,
    },
    #[error("the resources are for several Connect clusters ({0}); choose one with `--strimzi-cluster NAME`")]
    SeveralClusters(String),
}
