//! HeaderToValue: copies or moves headers into fields of the record's value.

mod plan;

use std::sync::Arc;

use towpath_builtins::transforms::{SchemaCache, require_struct};
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectRecord, ConnectorError, Header, Result, SchemaRef, Struct, Value,
};
use towpath_connector_kit::key::DefineAll;

use self::plan::{Plan, Target};
use super::{choice, names, release};

const HEADERS: &str = "headers";
const FIELDS: &str = "fields";
const OPERATION: &str = "operation";
/// Each operation, and whether it removes the headers.
const OPERATIONS: [(&str, bool); 2] = [("move", true), ("copy", false)];
/// The number of combinations of headers whose plans are cached.
const MAX_COMBINATIONS: usize = 16;

#[derive(Debug)]
pub(super) struct HeaderToValue {
    mappings: Vec<Mapping>,
    removes_headers: bool,
    /// Whether new fields follow the order of `headers`, as before Debezium 3.1, instead of that of the record's headers.
    uses_configured_order: bool,
    /// Whether a missing parent struct is created. Before Debezium 3.5, a field whose parent is missing is skipped.
    creates_parents: bool,
    plans: Vec<(Vec<Source>, SchemaCache<Arc<Plan>>)>,
    /// The current record's matching headers and their values. The buffers are reused between records.
    sources: Vec<Source>,
    values: Vec<Value>,
}

#[derive(Debug)]
struct Mapping {
    header: String,
    path: Vec<String>,
}

/// A matching header, with everything about it that affects the new schema.
#[derive(Clone, Debug)]
struct Source {
    /// The index in `mappings`.
    mapping: usize,
    schema: SchemaRef,
    /// The position in the path of the first parent that is null.
    null_parent: Option<usize>,
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        (self.mapping, self.null_parent) == (other.mapping, other.null_parent)
            && towpath_connect::Schema::same(&self.schema, &other.schema)
    }
}

pub(super) fn config_def() -> ConfigDef {
    let keys = [
        names::key(HEADERS).doc("The headers to copy or move. A header that a record lacks is skipped."),
        names::key(FIELDS)
            .doc("The field for each header, in the same order. `after.name` is a field of a nested struct."),
        ConfigKey::string(OPERATION)
            .valid(Validator::Custom(|key, value| {
                choice::check(&OPERATIONS, key, value)
            }))
            .high()
            .doc("`copy` keeps the headers, and `move` removes them."),
    ];
    ConfigDef::new().define_all(keys).warn_with(warnings)
}

fn listed<'c>(config: &'c ConfigMap, key: &str) -> Vec<&'c str> {
    let names = config.get(key).unwrap_or_default().split(',').map(str::trim);
    names.filter(|name| !name.is_empty()).collect()
}

fn count_mismatch(config: &ConfigMap) -> Option<String> {
    let headers = listed(config, HEADERS).len();
    let fields = listed(config, FIELDS).len();
    (headers != fields && headers.min(fields) > 0).then(|| {
        format!("`{HEADERS}` lists {headers} and `{FIELDS}` lists {fields}; list one field for each header")
    })
}

fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let mut warnings =
        Vec::from_iter(count_mismatch(config).map(|text| ConfigWarning::blocking(FIELDS, text)));
    let mut headers = listed(config, HEADERS);
    headers.sort_unstable();
    if let Some(pair) = headers.windows(2).find(|pair| pair[0] == pair[1])
        && release::is_before(config, 3, 1) != Some(true)
    {
        let message = format!(
            "lists `{}` more than once, but only its first field is set",
            pair[0]
        );
        warnings.push(ConfigWarning::new(HEADERS, message));
    }
    warnings
}

impl HeaderToValue {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        let parsed = config_def().parse(config)?;
        if let Some(message) = count_mismatch(config) {
            return Err(ConnectorError::config(message));
        }
        let pairs = names::list(&parsed, HEADERS).zip(names::list(&parsed, FIELDS));
        let mappings = pairs.map(|(header, field)| Mapping {
            header: header.to_owned(),
            path: names::path(field),
        });
        let removes_headers = choice::parse(&OPERATIONS, parsed.string(OPERATION)).ok_or_else(|| {
            ConnectorError::config(format!("`{OPERATION}` is null; set it to `copy` or `move`"))
        })?;
        Ok(Self {
            mappings: mappings.collect(),
            removes_headers,
            uses_configured_order: release::is_before(config, 3, 1) == Some(true),
            creates_parents: release::is_before(config, 3, 5) != Some(true),
            plans: Vec::new(),
            sources: Vec::new(),
            values: Vec::new(),
        })
    }

    /// Fills `sources` and `values` from a record's headers.
    fn collect(&mut self, headers: &[Header], value: &Struct) -> Result<()> {
        self.sources.clear();
        self.values.clear();
        let mut add = |mapping: usize, header: &Header| -> Result<()> {
            let schema = header.schema.clone().ok_or_else(|| {
                ConnectorError::data(format!(
                    "header `{}` cannot become a field, because it has no schema; use a `header.converter` that \
                     gives it one, such as StringConverter",
                    header.key
                ))
            })?;
            self.sources.push(Source {
                mapping,
                schema,
                null_parent: null_parent(value, &self.mappings[mapping].path),
            });
            self.values.push(header.value.clone());
            Ok(())
        };

        if self.uses_configured_order {
            for (index, mapping) in self.mappings.iter().enumerate() {
                if let Some(header) = headers.iter().rfind(|header| *header.key == mapping.header) {
                    add(index, header)?;
                }
            }
            return Ok(());
        }

        for header in headers {
            if let Some(index) = self
                .mappings
                .iter()
                .position(|mapping| *header.key == mapping.header)
            {
                add(index, header)?;
            }
        }
        Ok(())
    }

    /// Returns the value with the collected headers added.
    fn extend(&mut self, value: Struct) -> Result<Struct> {
        let cached = self
            .plans
            .iter()
            .position(|(sources, _)| *sources == self.sources);
        let index = cached.unwrap_or_else(|| {
            if self.plans.len() >= MAX_COMBINATIONS {
                self.plans.clear();
            }
            self.plans.push((self.sources.clone(), SchemaCache::new()));
            self.plans.len() - 1
        });
        let plan = self.plans[index].1.get_or_make(value.schema(), |schema| {
            let targets = self.sources.iter().enumerate().map(|(value, source)| Target {
                path: &self.mappings[source.mapping].path,
                schema: &source.schema,
                null_parent: source.null_parent,
                value,
            });
            Plan::new(schema, &targets.collect::<Vec<_>>(), self.creates_parents).map(Arc::new)
        })?;
        plan.apply(value.into_values(), &mut self.values)
    }
}

fn null_parent(value: &Struct, path: &[String]) -> Option<usize> {
    let mut parent = value;
    for (position, name) in path.split_last()?.1.iter().enumerate() {
        match &parent.values()[parent.schema().field(name)?.index] {
            Value::Null => return Some(position),
            other => parent = other.as_struct()?,
        }
    }
    None
}

impl Transform for HeaderToValue {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value.is_null() {
            return Ok(Some(record));
        }
        let mut value = require_struct(std::mem::take(&mut record.value), "Header field insertion")?;
        self.collect(record.headers.iter().as_slice(), &value)?;
        if !self.sources.is_empty() {
            value = self.extend(value)?;
            record.value_schema = Some(Arc::clone(value.schema()));
            if self.removes_headers {
                for mapping in &self.mappings {
                    record.headers.remove(&mapping.header);
                }
            }
        }
        record.value = Value::Struct(value);
        Ok(Some(record))
    }
}
