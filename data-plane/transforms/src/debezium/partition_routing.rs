//! PartitionRouting: chooses the partition of a change event from a hash of some of its fields.

mod hash;

use towpath_builtins::transforms::not_a_struct;
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectRecord, Result, Schema, Struct, Value};
use towpath_connector_kit::key::{DefineAll, text};

use self::hash::HashFunction;
use super::envelope::{self, AFTER, BEFORE, DELETE, OPERATION};
use super::{choice, names};

const FIELDS: &str = "partition.payload.fields";
const PARTITIONS: &str = "partition.topic.num";
const FUNCTION: &str = "partition.hash.function";
const FUNCTIONS: [(&str, HashFunction); 2] = [("java", HashFunction::Java), ("murmur", HashFunction::Murmur)];
/// The path segment that means `before` in a delete event, and `after` in any other.
const CHANGE: &str = "change";
/// The values of `op` for a truncation and a logical decoding message, which have no row.
const ROWLESS_OPERATIONS: [&str; 2] = ["t", "m"];

#[derive(Debug)]
pub(super) struct PartitionRouting {
    paths: Vec<Vec<String>>,
    partitions: i32,
    function: HashFunction,
}

pub(super) fn config_def() -> ConfigDef {
    let keys = [
        names::key(FIELDS).doc(
            "The fields to hash, such as `after.name` or `source.table`. `change.name` reads `before` in a delete \
             event and `after` otherwise. Missing and null fields are skipped, and an event with none keeps its \
             partition.",
        ),
        ConfigKey::int(PARTITIONS)
            .valid(Validator::AtLeast(1))
            .high()
            .doc("The number of partitions of the topic."),
        text(FUNCTION, "java").low().doc("The hash function: `java` or `murmur`."),
    ];
    ConfigDef::new().define_all(keys).warn_with(unknown_function)
}

/// Warns about an unknown hash function. It is not an error, because Debezium accepts it, and existing connectors must
/// keep their partitions.
fn unknown_function(config: &ConfigMap) -> Vec<ConfigWarning> {
    let unknown = config
        .get(FUNCTION)
        .filter(|name| choice::parse(&FUNCTIONS, name).is_none());
    let message = "is not `java` or `murmur`, so `java` is used, as in Debezium";
    Vec::from_iter(unknown.map(|_| ConfigWarning::new(FUNCTION, message)))
}

impl PartitionRouting {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        Ok(Self {
            paths: names::list(&parsed, FIELDS).map(names::path).collect(),
            partitions: i32::try_from(parsed.long(PARTITIONS)).unwrap_or(i32::MAX),
            function: choice::parse(&FUNCTIONS, parsed.string(FUNCTION)).unwrap_or(HashFunction::Java),
        })
    }

    fn partition(&self, event: &Struct) -> Option<i32> {
        let operation = field(event, OPERATION).and_then(|(_, operation)| operation.as_str());
        if operation.is_some_and(|operation| ROWLESS_OPERATIONS.contains(&operation)) {
            return None;
        }
        let row = if operation == Some(DELETE) { BEFORE } else { AFTER };
        let hashes = self.paths.iter().filter_map(|path| {
            let (last, parents) = path.split_last()?;
            let parent = parents.iter().try_fold(event, |parent, name| {
                field(parent, if name == CHANGE { row } else { name })?
                    .1
                    .as_struct()
            })?;
            let (schema, value) = field(parent, last)?;
            Some(self.function.hash(schema, value))
        });
        // The `% i32::MAX` maps `i32::MAX` to 0, as Debezium does.
        Some((hashes.reduce(i32::wrapping_add)? & i32::MAX) % i32::MAX % self.partitions)
    }
}

/// Returns a field's schema and its value or default, or `None` if the field is missing or null.
fn field<'s>(parent: &'s Struct, name: &str) -> Option<(&'s Schema, &'s Value)> {
    let field = parent.schema().field(name)?;
    let value = parent.get_at(field.index);
    (!value.is_null()).then_some((&*field.schema, value))
}

impl Transform for PartitionRouting {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value.is_null() || !envelope::is_change_event(&record) {
            return Ok(Some(record));
        }
        let event = record.value.as_struct();
        let event = event.ok_or_else(|| not_a_struct(&record.value, "Choosing the partition"))?;
        record.partition = self.partition(event).or(record.partition);
        Ok(Some(record))
    }
}
