//! The part of a record that a key assigns or removes, and the types that `schema.TARGET` declares.

use std::fmt;
use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{SchemaBuilder, SchemaRef, Type};

use crate::path::Side;

const PRIMITIVES: [(&str, Type); 9] = [
    ("int8", Type::Int8),
    ("int16", Type::Int16),
    ("int32", Type::Int32),
    ("int64", Type::Int64),
    ("float32", Type::Float32),
    ("float64", Type::Float64),
    ("boolean", Type::Boolean),
    ("string", Type::String),
    ("bytes", Type::Bytes),
];
const MAX_SCALE: u16 = 1_000;
const MAX_DEPTH: usize = 32;

/// Fields are ordered by name, which is also the order in which new ones are appended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// The key or value, or a field in it.
    Field(Side, Vec<Arc<str>>),
    Header(Arc<str>),
    Topic,
    Partition,
    Timestamp,
}

impl Target {
    /// Parses `value.a.b`, in which a name with dots stands in backticks, or another target.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (root, rest) = text
            .split_once('.')
            .map_or((text, None), |(root, rest)| (root, Some(rest)));
        let field = |side| {
            Ok(Self::Field(
                side,
                rest.map(names).transpose()?.unwrap_or_default(),
            ))
        };
        match (root, rest) {
            ("key", _) => field(Side::Key),
            ("value", _) => field(Side::Value),
            ("header", Some(name)) if !name.is_empty() => Ok(Self::Header(name.into())),
            ("topic", None) => Ok(Self::Topic),
            ("partition", None) => Ok(Self::Partition),
            ("timestamp", None) => Ok(Self::Timestamp),
            _ => Err(format!(
                "`{text}` is no part of a record; write `value`, `value.FIELD`, `key`, `key.FIELD`, `header.NAME`, \
                 `topic`, `partition` or `timestamp`"
            )),
        }
    }

    /// Whether it is the whole key or value.
    pub(super) fn is_whole(&self) -> bool {
        matches!(self, Self::Field(_, names) if names.is_empty())
    }

    pub(super) fn is_in_key(&self) -> bool {
        matches!(self, Self::Field(Side::Key, _))
    }

    pub(super) fn is_value_field(&self) -> bool {
        matches!(self, Self::Field(Side::Value, names) if !names.is_empty())
    }

    /// Returns `after` or `before` if it is that whole row of a change event.
    pub(super) fn row_name(&self) -> Option<&str> {
        match self {
            Self::Field(side, names) if names.len() == 1 && is_row(*side, names) => Some(&names[0]),
            _ => None,
        }
    }

    pub(super) fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Field(side, names), Self::Field(others, inner)) => {
                side == others && inner.starts_with(names)
            }
            _ => self == other,
        }
    }

    /// Turns a path into `value.after` into the same path into `value.before`.
    pub(super) fn mirrored(&self) -> Option<Self> {
        match self {
            Self::Field(Side::Value, names) if names.first().is_some_and(|first| &**first == "after") => {
                Some(Self::Field(
                    Side::Value,
                    [&["before".into()], &names[1..]].concat(),
                ))
            }
            _ => None,
        }
    }

    pub(super) fn has_schema_key(&self) -> bool {
        matches!(self, Self::Field(..) | Self::Header(_))
    }

    pub(super) fn null_advice(&self) -> String {
        if self.has_schema_key() {
            format!("the target may not be null, unless `schema.{self}` names a type without `not null`")
        } else {
            "the target may not be null".to_owned()
        }
    }
}

/// Whether a path leads to or into a row of a change event.
pub(super) fn is_row(side: Side, names: &[Arc<str>]) -> bool {
    side == Side::Value
        && names
            .first()
            .is_some_and(|first| ["after", "before"].contains(&&**first))
}

fn names(path: &str) -> Result<Vec<Arc<str>>, String> {
    let mut is_quoted = false;
    let names = path.split(|c| {
        is_quoted ^= c == '`';
        c == '.' && !is_quoted
    });
    let names = Vec::from_iter(names.map(|name| Arc::<str>::from(name.trim_matches('`'))));
    if is_quoted || names.len() > MAX_DEPTH || names.iter().any(|name| name.is_empty()) {
        return Err(format!(
            "a path needs 1 to {MAX_DEPTH} names between dots; put a name that has a dot in backticks"
        ));
    }
    if path.contains('[') && !path.contains('`') {
        return Err(
            "a path cannot have an index; write `value.FIELD`, or assign the whole list with `map()`"
                .to_owned(),
        );
    }
    Ok(names)
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(side, names) => {
                f.write_str(side.name())?;
                names.iter().try_for_each(|name| {
                    let quote = if name.contains('.') { "`" } else { "" };
                    write!(f, ".{quote}{name}{quote}")
                })
            }
            Self::Header(name) => write!(f, "header.{name}"),
            Self::Topic => f.write_str("topic"),
            Self::Partition => f.write_str("partition"),
            Self::Timestamp => f.write_str("timestamp"),
        }
    }
}

/// Parses a type such as `decimal(2) not null`.
pub(super) fn parse_schema(text: &str) -> Result<SchemaRef, String> {
    let text = text.trim().to_ascii_lowercase();
    let required = text.strip_suffix("not null").map(str::trim_end);
    let name = required.unwrap_or(&text);

    let scale = || {
        name.strip_prefix("decimal(")?
            .strip_suffix(')')?
            .trim()
            .parse::<u16>()
            .ok()
    };
    let builder = match name {
        "date" => logical::date(),
        "timestamp" => logical::timestamp(),
        _ if let Some(scale @ ..=MAX_SCALE) = scale() => logical::decimal(scale.into()),
        _ if let Some((_, kind)) = PRIMITIVES.iter().find(|(known, _)| *known == name) => {
            SchemaBuilder::new(*kind)
        }
        _ => {
            let primitives = PRIMITIVES.map(|(name, _)| name).join(", ");
            return Err(format!(
                "the type must be {primitives}, date, timestamp, or decimal(SCALE) with a scale up to {MAX_SCALE}; \
                 `not null` may follow"
            ));
        }
    };
    builder
        .with_optional(required.is_none())
        .build()
        .map_err(|error| error.to_string())
}
