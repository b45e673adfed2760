//! Chooses the representation of a type's values, from the type and the settings.

use towpath_cdc::modes::{BinaryMode, DecimalMode};
use towpath_cdc::temporal::Unit;

use crate::size::{ANY_NUMERIC, Size};
use crate::types::{Class, PgType};
use crate::{TypeOptions, UnknownTypes};

/// A type together with its representation. It decides both the schema and the parser.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// Text that is passed on unchanged, with the name of its logical type after `io.debezium.data.`.
    Text(Option<&'static str>),
    /// The server's text of a type that is not a string, with `lossy.type.handling.mode=string` or
    /// [`UnknownTypes::Text`].
    Literal,
    Enum(Vec<String>),
    Bytea(BinaryMode),
    /// The text of a type without a mapping, as binary data.
    Unknown(BinaryMode),
    /// Like `Unknown`, for a geometric type. The JDBC driver rewrites its numbers in Java's notation.
    UnknownShape(BinaryMode),
    Bit,
    Bits {
        length: i32,
    },
    /// An array of `bit`, to which Debezium gives the schema of a single element.
    BitArray(Box<Kind>),
    /// A `numeric`, with its precision and scale if the column has them.
    Numeric(DecimalMode, Option<(i32, u16)>),
    Money(DecimalMode, i16),
    /// `money` as the text of a Java double, which is what `decimal.handling.mode=string` gives in snapshots before 3.6.
    DoubleText,
    Date(Unit, Infinities),
    Time(Unit),
    Timestamp(Unit, Infinities),
    ZonedTime,
    ZonedTimestamp {
        digits: usize,
    },
    Interval {
        as_string: bool,
    },
    Hstore {
        as_map: bool,
    },
    Shape(Shape),
    Geometry,
    Geography,
    DoubleVector,
    FloatVector,
    SparseVector,
    Array {
        element: Box<Kind>,
        delimiter: u8,
        allows_null: bool,
    },
}

/// The finite dates and timestamps that stand for the infinite ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Infinities {
    /// Those of Debezium 3.7 and later.
    Current,
    Legacy,
}

/// A built-in geometric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Point,
    Box,
    Segment,
    Path,
    Polygon,
    Circle,
    Line,
}

impl Kind {
    /// Returns `None` if Debezium omits columns of this type from records.
    pub(crate) fn new(pg_type: &PgType, size: Size, options: &TypeOptions) -> Option<Self> {
        let unknown =
            || (options.unknown_types == UnknownTypes::Binary).then_some(Self::Unknown(options.modes.binary));
        match &pg_type.class {
            Class::Base => Self::of_base(&pg_type.name, size, options).or_else(unknown),
            Class::Enum(labels) => Some(Self::Enum(labels.clone())),
            Class::Array { element, delimiter } => {
                let is_vector = pg_type.element().is_none();
                let kind = Box::new(match element.base_name() {
                    "time" if !options.is_since_3(1) => Self::Time(Unit::Micros),
                    _ => Self::new(element, size, options)?,
                });
                let allows_null = match element.base_name() {
                    "money" | "name" | "interval" | "varbit" | "xml" | "point" | "refcursor" => return None,
                    "bit" => return Some(Self::BitArray(kind)),
                    "isbn" | "tsvector" => false,
                    _ => !is_vector && kind.is_optional_in_arrays(),
                };
                Some(Self::Array {
                    element: kind,
                    delimiter: if is_vector { b' ' } else { *delimiter },
                    allows_null,
                })
            }
            // A domain gets here only as the element of an array, where Debezium does not resolve it. If it is
            // based on an enum, it becomes an enum without labels.
            Class::Domain { .. } if matches!(pg_type.root().class, Class::Enum(_)) => {
                Some(Self::Enum(Vec::new()))
            }
            Class::Domain { .. } | Class::Other => unknown(),
        }
    }

    fn is_optional_in_arrays(&self) -> bool {
        !matches!(
            self,
            Self::Enum(_)
                | Self::Unknown(_)
                | Self::UnknownShape(_)
                | Self::DoubleVector
                | Self::FloatVector
                | Self::SparseVector
        )
    }

    fn of_base(name: &str, size: Size, options: &TypeOptions) -> Option<Self> {
        let modes = &options.modes;
        let scale = u16::try_from(size.scale).unwrap_or_default();
        let infinities = if options.is_since_3(7) {
            Infinities::Current
        } else {
            Infinities::Legacy
        };

        Some(match name {
            "bool" => Self::Boolean,
            "int2" => Self::Int16,
            "int4" => Self::Int32,
            "int8" | "oid" => Self::Int64,
            "float4" => Self::Float32,
            "float8" => Self::Float64,
            "text" | "varchar" | "bpchar" | "char" | "name" | "citext" | "isbn" | "inet" | "cidr"
            | "macaddr" | "macaddr8" | "int4range" | "int8range" | "numrange" | "tsrange" | "tstzrange"
            | "daterange" => Self::Text(None),
            "json" | "jsonb" => Self::Text(Some("Json")),
            "uuid" => Self::Text(Some("Uuid")),
            "xml" => Self::Text(Some("Xml")),
            "ltree" => Self::Text(Some("Ltree")),
            "tsvector" if options.is_since_3(3) => Self::Text(Some("Tsvector")),
            "bytea" => Self::Bytea(modes.binary),
            "bit" | "varbit" if size.length > 1 => Self::Bits { length: size.length },
            "bit" | "varbit" => Self::Bit,
            "numeric" => Self::Numeric(
                modes.decimal,
                (size.length != ANY_NUMERIC).then_some((size.length, scale)),
            ),
            "money" => Self::Money(
                modes.decimal,
                i16::try_from(options.money_scale).unwrap_or(i16::MAX),
            ),
            "date" => Self::Date(Unit::new(modes.time, 0), infinities),
            "time" => Self::Time(Unit::for_time(modes.time, scale)),
            "timestamp" => Self::Timestamp(Unit::new(modes.time, scale), infinities),
            "timetz" => Self::ZonedTime,
            "timestamptz" => Self::ZonedTimestamp {
                digits: usize::from(scale),
            },
            "interval" => Self::Interval {
                as_string: options.interval_as_string,
            },
            "hstore" => Self::Hstore {
                as_map: options.hstore_as_map,
            },
            "point" => Self::Shape(Shape::Point),
            "geometry" => Self::Geometry,
            "geography" => Self::Geography,
            "vector" if options.is_since_3(0) => Self::DoubleVector,
            "halfvec" if options.is_since_3(0) => Self::FloatVector,
            "sparsevec" if options.is_since_3(0) => Self::SparseVector,
            "box" | "lseg" | "path" | "polygon" | "circle" | "line" if !options.is_since_3(7) => {
                return (options.unknown_types == UnknownTypes::Binary)
                    .then_some(Self::UnknownShape(modes.binary));
            }
            "box" => Self::Shape(Shape::Box),
            "lseg" => Self::Shape(Shape::Segment),
            "path" => Self::Shape(Shape::Path),
            "polygon" => Self::Shape(Shape::Polygon),
            "circle" => Self::Shape(Shape::Circle),
            "line" => Self::Shape(Shape::Line),
            _ => return None,
        })
    }
}
