//! A `.proto` file that is written for a Connect schema, and its text. The text is laid out as the Java converter lays it
//! out, so that both register the same one.

mod check;
mod print;

use towpath_connect::Schema;
use towpath_connect::data::logical;

use crate::scalar::Scalar;

/// A file with one message at its root.
#[derive(Debug)]
pub(crate) struct ProtoFile {
    pub(crate) package: Option<String>,
    /// Each once, in the order of use.
    pub(crate) imports: Vec<&'static str>,
    pub(crate) root: MessageDef,
}

#[derive(Debug, Default)]
pub(crate) struct MessageDef {
    pub(crate) name: String,
    pub(crate) fields: Vec<FieldDef>,
    pub(crate) oneofs: Vec<String>,
    pub(crate) messages: Vec<MessageDef>,
    pub(crate) enums: Vec<EnumDef>,
}

#[derive(Debug)]
pub(crate) struct FieldDef {
    pub(crate) name: String,
    pub(crate) number: i32,
    pub(crate) kind: FieldKind,
    pub(crate) label: Label,
    /// What Protobuf has no type for, as options of the field: keys and values.
    pub(crate) params: Vec<(&'static str, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Label {
    /// Absent when it is zero or empty.
    Plain,
    /// Absent only when it was not set.
    Optional,
    Repeated,
    /// One of the fields of which one can be set: the index of its `oneof`.
    OneOf(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    Scalar(Scalar),
    /// A message that holds one scalar.
    Wrapper(Scalar),
    Known(Known),
    /// A message or an enum of this file.
    Named(String),
}

/// Messages of other files that stand for the logical types of Connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    Decimal,
    Date,
    TimeOfDay,
    Timestamp,
}

#[derive(Debug)]
pub(crate) struct EnumDef {
    pub(crate) name: String,
    pub(crate) values: Vec<(String, i32)>,
}

impl Known {
    /// The full name of the message.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Decimal => "confluent.type.Decimal",
            Self::Date => "google.type.Date",
            Self::TimeOfDay => "google.type.TimeOfDay",
            Self::Timestamp => "google.protobuf.Timestamp",
        }
    }

    pub(crate) fn of_name(name: &str) -> Option<Self> {
        [Self::Decimal, Self::Date, Self::TimeOfDay, Self::Timestamp]
            .into_iter()
            .find(|known| known.name() == name)
    }

    /// The message for a logical type.
    pub(crate) fn from_schema(schema: &Schema) -> Option<Self> {
        Some(match schema.name()? {
            logical::DECIMAL => Self::Decimal,
            logical::DATE => Self::Date,
            logical::TIME => Self::TimeOfDay,
            logical::TIMESTAMP => Self::Timestamp,
            _ => return None,
        })
    }

    /// A file with only this message, for a value that is a whole key or value.
    pub(crate) fn definition(self) -> String {
        let fields: &[&str] = match self {
            Self::Decimal => &["bytes value", "uint32 precision", "int32 scale"],
            Self::Date => &["int32 year", "int32 month", "int32 day"],
            Self::TimeOfDay => &["int32 hours", "int32 minutes", "int32 seconds", "int32 nanos"],
            Self::Timestamp => &["int64 seconds", "int32 nanos"],
        };
        let fields = fields
            .iter()
            .zip(1..)
            .map(|(field, number)| format!("  {field} = {number};\n"));
        let (package, name) = self.name().rsplit_once('.').unwrap_or_default();
        format!(
            "syntax = \"proto3\";\npackage {package};\n\nmessage {name} {{\n{}}}\n",
            fields.collect::<String>()
        )
    }

    /// The file that defines it.
    fn file(self) -> &'static str {
        match self {
            Self::Decimal => "confluent/type/decimal.proto",
            Self::Date => "google/type/date.proto",
            Self::TimeOfDay => "google/type/timeofday.proto",
            Self::Timestamp => "google/protobuf/timestamp.proto",
        }
    }
}

impl FieldKind {
    /// The file that defines the type, if it is another one.
    pub(crate) fn import(&self) -> Option<&'static str> {
        match self {
            Self::Scalar(_) | Self::Named(_) => None,
            Self::Wrapper(_) => Some("google/protobuf/wrappers.proto"),
            Self::Known(known) => Some(known.file()),
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Scalar(scalar) => scalar.name(),
            Self::Wrapper(scalar) => scalar.wrapper(),
            Self::Known(known) => known.name(),
            Self::Named(name) => name,
        }
    }
}
