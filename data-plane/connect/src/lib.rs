//! The plugin API for authors of connectors, converters and transforms: the Connect data model, records, the plugin
//! traits, configuration definitions and errors. This crate does not depend on a Kafka client, an HTTP stack or an
//! async runtime.
#![warn(missing_docs)]

mod blocks;
pub mod config;
pub mod config_def;
pub mod connector;
pub mod converter;
pub mod copy;
pub mod data;
pub mod error;
pub mod finding;
pub mod hosts;
#[doc(hidden)]
pub mod identities;
pub mod metrics;
pub mod offset;
pub mod plugin;
pub mod plugin_set;
pub mod properties;
pub mod record;
pub mod report;
#[doc(hidden)]
pub mod resource;
pub mod sink;
pub mod source;
pub mod topic_log;
pub mod trace;
pub mod transaction;
pub mod transform;
pub mod verify;

pub use blocks::Blocks;
pub use config::{ConfigMap, Password};
pub use config_def::{
    Claim, ConfigDef, ConfigKey, ConfigWarning, Importance, ParsedConfig, UnsupportedKey, Width,
};
pub use connector::ConnectorContext;
pub use converter::{Converter, ConverterRole, HeaderConverter, Lookup, RawHeader, SchemaAndValue};
pub use data::{Decimal, Field, Map, NullDefaults, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};
pub use error::{ConnectorError, ErrorKind, Result};
pub use finding::{Finding, FindingKind, Gap, GapScope, GapState, Gaps, Severity};
pub use offset::{OffsetMap, OffsetValue};
pub use pattern::Pattern;
pub use plugin::{KAFKA_CONNECT_VERSION, Plugin, PluginFactory, PluginKind};
pub use plugin_set::{LookupError, PluginSet};
pub use record::{ConnectRecord, Header, Headers, SinkRecord, SourceRecord, TimestampType, Topic};
pub use report::{OriginalRecord, RecordReference, TopicRecord};
pub use sink::{SinkConnector, SinkTask, SinkTaskContext, TopicPartition, TopicPartitionOffsets};
pub use source::{ExactlyOnceSupport, OffsetReader, SourceConnector, SourceTask, SourceTaskContext};
#[doc(hidden)]
pub use towpath_config_files::text;
#[doc(inline)]
pub use towpath_java_regex as pattern;
pub use towpath_types::{ErrorCode, SettingError, database_url, quoted, sql, target};
pub use transaction::{TransactionContext, TransactionEnd, TransactionRequests};
pub use transform::{Predicate, Transform};
