//! Converts the result of an expression to its target's schema. Only times and 32-bit floats lose precision here.

use std::sync::Arc;

use num_traits::ToPrimitive as _;
use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{ConnectorError, Decimal, Map, Result, Schema, SchemaRef, Struct, Type, Value};
use towpath_connector_kit::times::{Temporal, Unit};

use super::assignment::Assignment;
use super::plan::Slot;
use super::target::Target;
use crate::context::Context;
use crate::decimals;
use crate::fault::{Fault, Problem};
use crate::functions::times::timestamp_text;
use crate::val::{Entries, Kind, List, NANOS_PER_DAY, NANOS_PER_MILLI, VARIABLE_SCALE_DECIMAL, Val};

enum Misfit {
    /// The type of the result, and a description of the target's.
    Type(Kind, String),
    Null,
    Range,
    Rounding,
    Problem(Problem),
}

impl From<Problem> for Misfit {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

type Fitted = Result<Value, Misfit>;

pub(super) fn to_slot(
    result: &Val<'_>,
    assignment: &Assignment,
    slot: &Slot,
    context: &Context<'_>,
) -> Result<Value> {
    let target = &assignment.target;
    let fitted = match (&slot.schema, result, target) {
        (_, Val::Null, Target::Field(_, names)) if names.is_empty() => Ok(Value::Null),
        (_, Val::Int(millis), Target::Timestamp) => Ok(Value::Instant(*millis)),
        (Some(schema), ..) if slot.is_schemaless => {
            with_schema(result, schema, context).and_then(|value| plain(value, schema))
        }
        (Some(schema), ..) => with_schema(result, schema, context),
        (None, ..) => without_schema(result, context),
    };
    fitted.map_err(|misfit| ConnectorError::data(explain(misfit, assignment)))
}

fn explain(misfit: Misfit, assignment: &Assignment) -> String {
    let target = &assignment.target;
    let declare = |example: &str| format!("set `schema.{target}={example}`");
    let problem = match misfit {
        Misfit::Type(kind, wanted) => {
            let headers = assignment.expression.header_advice();
            let advice = match example_type(kind).filter(|_| target.has_schema_key()) {
                Some(example) => format!("{}, or convert the result", declare(example)),
                None => "convert the result, for example with `string()`, `int()` or `toJson()`".to_owned(),
            };
            format!(
                "has the type {}, but its target is {wanted}; {advice}{headers}",
                kind.name()
            )
        }
        Misfit::Null => format!(
            "is null; replace that with `coalesce()`, because {}",
            target.null_advice()
        ),
        Misfit::Range if target.has_schema_key() => format!(
            "is out of its target's range; {}, or a wider type",
            declare("int64")
        ),
        Misfit::Range => "is out of range".to_owned(),
        Misfit::Rounding => {
            "has more digits than its target can hold; round it with `decimals.round(x, SCALE)`, or \
                             convert it with `int()`, `double()` or `string()`"
                .to_owned()
        }
        Misfit::Problem(problem) => {
            return Fault {
                problem,
                subject: &assignment.expression.key,
                at: 0,
            }
            .to_string();
        }
    };
    format!("the result of `{}` {problem}", assignment.expression.key)
}

fn example_type(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::Bool => "boolean",
        Kind::Int | Kind::Uint => "int64",
        Kind::Double => "float64",
        Kind::Decimal => "decimal(SCALE)",
        Kind::String => "string",
        Kind::Bytes => "bytes",
        Kind::Timestamp => "timestamp",
        Kind::Null | Kind::Duration | Kind::List | Kind::Map | Kind::Type => return None,
    })
}

fn mismatch(result: &Val<'_>, schema: &Schema) -> Misfit {
    let name = schema
        .name()
        .filter(|_| schema.kind() != Type::Struct)
        .and_then(|name| name.rsplit('.').next());
    Misfit::Type(
        result.kind(),
        name.map_or_else(|| schema.kind().name().to_lowercase(), str::to_owned),
    )
}

fn with_schema(result: &Val<'_>, schema: &SchemaRef, context: &Context<'_>) -> Fitted {
    if let Val::Null = result {
        return schema.is_optional().then_some(Value::Null).ok_or(Misfit::Null);
    }
    if let Some(temporal) = Temporal::from_schema(schema).filter(|temporal| *temporal != Temporal::Other) {
        return time(result, temporal, schema);
    }

    let number = || {
        decimals::from_number(result)
            .ok_or_else(|| mismatch(result, schema))?
            .map_err(Misfit::from)
    };
    Ok(match (schema.kind(), result) {
        _ if schema.name() == Some(logical::DECIMAL) => {
            let scale = logical::decimal_scale(schema).map_err(|_| mismatch(result, schema))?;
            Value::Decimal(decimals::with_scale(&*number()?, scale).ok_or(Misfit::Rounding)?)
        }
        _ if schema.name() == Some(VARIABLE_SCALE_DECIMAL) => {
            let number = number()?;
            let values = vec![
                Value::Int32(number.scale()),
                Value::Bytes(number.unscaled_bytes().to_vec().into()),
            ];
            Value::Struct(Struct::of(Arc::clone(schema), values).map_err(|_| mismatch(result, schema))?)
        }
        (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64, Val::Int(number)) => {
            integer(Some(*number), schema.kind())?
        }
        (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64, _) => {
            let whole = decimals::with_scale(&*number()?, 0).ok_or(Misfit::Rounding)?;
            integer(whole.unscaled().to_i64(), schema.kind())?
        }
        (Type::Float32 | Type::Float64, Val::Double(number)) => float(*number, schema.kind())?,
        (Type::Float32 | Type::Float64, _) => float(exact_double(&*number()?)?, schema.kind())?,
        (Type::String, Val::String(_)) | (Type::Bytes, Val::Bytes(_)) | (Type::Boolean, Val::Bool(_)) => {
            without_schema(result, context)?
        }
        (Type::Array, Val::List(list)) => Value::Array(elements(list, schema.value_schema(), context)?),
        (Type::Map, Val::Map(map)) => Value::Map(entries(map, Some(schema), context)?),
        (Type::Struct, Val::Map(map)) => Value::Struct(fields(map, schema, context)?),
        _ => return Err(mismatch(result, schema)),
    })
}

/// Produces only what a converter can write without a schema. A time becomes its milliseconds.
fn without_schema(result: &Val<'_>, context: &Context<'_>) -> Fitted {
    Ok(match result {
        Val::Null => Value::Null,
        Val::Bool(value) => Value::Boolean(*value),
        Val::Int(number) => Value::Int64(*number),
        Val::Uint(number) => integer(number.to_i64(), Type::Int64)?,
        Val::Double(number) => Value::Float64(*number),
        Val::Decimal(number) => plain_decimal(number)?,
        Val::String(text) => context.count_bytes(text.len()).map(|()| (**text).into())?,
        Val::Bytes(bytes) => context
            .count_bytes(bytes.len())
            .map(|()| Value::Bytes(bytes.to_vec().into()))?,
        Val::Timestamp(nanos) | Val::Duration(nanos) => {
            integer(nanos.div_euclid(NANOS_PER_MILLI).to_i64(), Type::Int64)?
        }
        Val::List(list) => Value::Array(elements(list, None, context)?),
        Val::Map(map) => Value::Map(entries(map, None, context)?),
        Val::Type(_) => return Err(Misfit::Type(Kind::Type, "data".to_owned())),
    })
}

/// Replaces a logical type with the number that stands for it in JSON.
fn plain(value: Value, schema: &Schema) -> Fitted {
    match value {
        Value::Decimal(number) => plain_decimal(&number),
        Value::Instant(millis) if schema.name() == Some(logical::DATE) => {
            Ok(Value::Int64(millis / MILLIS_PER_DAY))
        }
        Value::Instant(millis) => Ok(Value::Int64(millis)),
        other => Ok(other),
    }
}

fn plain_decimal(number: &Decimal) -> Fitted {
    match number.to_i64().filter(|_| number.scale() <= 0) {
        Some(whole) => Ok(Value::Int64(whole)),
        None => exact_double(number).map(Value::Float64),
    }
}

fn exact_double(number: &Decimal) -> Result<f64, Misfit> {
    decimals::to_exact_double(number).ok_or(Misfit::Rounding)
}

fn either(result: &Val<'_>, schema: Option<&SchemaRef>, context: &Context<'_>) -> Fitted {
    schema.map_or_else(
        || without_schema(result, context),
        |schema| with_schema(result, schema, context),
    )
}

fn integer(number: Option<i64>, kind: Type) -> Fitted {
    let fitted = number.and_then(|number| match kind {
        Type::Int8 => number.to_i8().map(Value::Int8),
        Type::Int16 => number.to_i16().map(Value::Int16),
        Type::Int32 => number.to_i32().map(Value::Int32),
        _ => Some(Value::Int64(number)),
    });
    fitted.ok_or(Misfit::Range)
}

fn float(number: f64, kind: Type) -> Fitted {
    if kind == Type::Float64 {
        return Ok(Value::Float64(number));
    }
    let narrow = number
        .to_f32()
        .filter(|narrow| narrow.is_finite() == number.is_finite());
    narrow.map(Value::Float32).ok_or(Misfit::Range)
}

/// Rounds down to the target's unit.
fn time(result: &Val<'_>, temporal: Temporal, schema: &Schema) -> Fitted {
    let nanos_of = |unit| match unit {
        Unit::Millis => NANOS_PER_MILLI,
        Unit::Micros => 1_000,
        Unit::Nanos => 1,
    };
    let (nanos, unit) = match (temporal, result) {
        (Temporal::Date, Val::Timestamp(nanos)) => (nanos, NANOS_PER_DAY),
        (Temporal::Local(unit) | Temporal::Instant(unit), Val::Timestamp(nanos))
        | (Temporal::TimeOfDay(unit), Val::Duration(nanos)) => (nanos, nanos_of(unit)),
        (Temporal::Zoned | Temporal::IsoLocal, Val::Timestamp(nanos)) => {
            return Ok(Value::string(timestamp_text(*nanos)?));
        }
        (Temporal::IsoDate, Val::Timestamp(nanos)) => {
            return Ok(Value::string(
                timestamp_text(nanos - nanos.rem_euclid(NANOS_PER_DAY))?.replace("T00:00:00", ""),
            ));
        }
        _ => return Err(mismatch(result, schema)),
    };

    let count = nanos.div_euclid(unit);
    if matches!(
        schema.name(),
        Some(logical::DATE | logical::TIME | logical::TIMESTAMP)
    ) {
        return (count * unit / NANOS_PER_MILLI)
            .to_i64()
            .map(Value::Instant)
            .ok_or(Misfit::Range);
    }
    integer(count.to_i64(), schema.kind())
}

fn elements(
    list: &List<'_>,
    schema: Option<&SchemaRef>,
    context: &Context<'_>,
) -> Result<Vec<Value>, Misfit> {
    list.iter(context)
        .map(|element| either(&element?, schema, context))
        .collect()
}

fn entries(map: &Entries<'_>, schema: Option<&SchemaRef>, context: &Context<'_>) -> Result<Map, Misfit> {
    let [keys, values] =
        [Schema::key_schema, Schema::value_schema].map(|part| schema.and_then(|schema| part(schema)));
    if let Entries::Stored(stored, own) = map
        && *own == schema.map(|schema| &**schema)
    {
        context.count_elements(stored.len())?;
        return Ok((*stored).clone());
    }
    let entry = |(key, value)| Ok((either(&key, keys, context)?, either(&value, values, context)?));
    map.entries(context)?.into_iter().map(entry).collect()
}

fn fields(map: &Entries<'_>, schema: &SchemaRef, context: &Context<'_>) -> Result<Struct, Misfit> {
    if let Entries::Struct(stored) = map
        && Schema::same(stored.schema(), schema)
    {
        context.count_elements(stored.values().len())?;
        return Ok((*stored).clone());
    }

    let other_fields = || Misfit::Type(Kind::Map, "a struct with other fields".to_owned());
    let mut results = vec![Val::Null; schema.fields().len()];
    for (name, result) in map.entries(context)? {
        let field = if let Val::String(name) = &name {
            schema.field(name)
        } else {
            None
        };
        results[field.ok_or_else(other_fields)?.index] = result;
    }
    let values = results
        .iter()
        .zip(schema.fields())
        .map(|(result, field)| with_schema(result, &field.schema, context));
    Struct::of(Arc::clone(schema), values.collect::<Result<_, _>>()?).map_err(|_| other_fields())
}
