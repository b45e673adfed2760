//! Derives the default of a field from the column's default expression, without evaluating it.

use bytes::Bytes;
use towpath_cdc::modes::FailureMode;
use towpath_connect::{SchemaRef, Value};

use crate::mapping::Kind;
use crate::types::{Class, PgType};
use crate::{TypeOptions, parse};

const CLOCK_KEYWORDS: [&str; 5] = [
    "current_timestamp",
    "current_time",
    "current_date",
    "localtime",
    "localtimestamp",
];

/// Parses a column's default expression. Returns `None` where Debezium gives the field no default, which is never an
/// error, whatever the failure mode.
pub(crate) fn parse(
    expression: &str,
    pg_type: &PgType,
    kind: &Kind,
    schema: &SchemaRef,
    options: &TypeOptions,
) -> Option<Value> {
    if matches!(pg_type.class, Class::Enum(_)) {
        return label(expression, &pg_type.name, options).map(Value::string);
    }

    let name = pg_type.base_name();
    let computed = computed_default(name).filter(|_| *kind != Kind::Literal)?;
    let text = if is_computed(expression) {
        computed.to_owned()
    } else if expression.contains('\'') {
        first_literal(expression)?
    } else if expression.starts_with("NULL::") {
        return None;
    } else {
        expression.to_owned()
    };

    if name == "bool" {
        return Some(Value::Boolean(text.eq_ignore_ascii_case("true")));
    }
    if name == "timestamptz" && text.ends_with("infinity") {
        return None;
    }
    if name == "uuid" {
        return uuid::Uuid::try_parse(&text)
            .ok()
            .map(|uuid| Value::string(uuid.to_string()));
    }

    let text = Bytes::from(text);
    match parse::value(kind, schema, &text, &text) {
        Ok(Value::Struct(_)) => None,
        Ok(value) => Some(value),
        Err(error) => {
            if options.modes.on_conversion_failure != FailureMode::Skip {
                tracing::info!(%error, "a field has no default, because `{expression}` is not a constant of type {name}");
            }
            None
        }
    }
}

/// The text that stands in for the result of a function, or `None` if fields of this type never have defaults.
fn computed_default(type_name: &str) -> Option<&'static str> {
    Some(match type_name {
        "bpchar" | "varchar" | "text" | "xml" => "",
        "bool" => "false",
        "bit" | "varbit" | "int2" | "int4" | "int8" => "0",
        "numeric" | "float4" | "float8" => "0.0",
        "json" | "jsonb" => "{}",
        "uuid" => "00000000-0000-0000-0000-000000000000",
        "date" | "timestamp" | "timestamptz" => "1970-01-01",
        "time" | "interval" => "00:00:00",
        _ => return None,
    })
}

/// Whether the expression reads the clock, or starts with a function call after at most one parenthesis.
fn is_computed(expression: &str) -> bool {
    if CLOCK_KEYWORDS
        .iter()
        .any(|keyword| keyword.eq_ignore_ascii_case(expression))
    {
        return true;
    }
    let line = expression.lines().next().unwrap_or_default();
    let Some((function, arguments)) = line.strip_prefix('(').unwrap_or(line).split_once('(') else {
        return false;
    };
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'.';
    !function.is_empty() && function.bytes().all(is_name) && arguments.contains(')')
}

fn first_literal(expression: &str) -> Option<String> {
    let (_, mut rest) = expression.split_once('\'')?;
    let mut literal = String::new();
    loop {
        let (part, after) = rest.split_once('\'')?;
        literal.push_str(part);
        let Some(after) = after.strip_prefix('\'') else {
            return Some(literal);
        };
        literal.push('\'');
        rest = after;
    }
}

/// Reads `'label'::type`. Before 3.6, Debezium recognizes the type only if its name is neither quoted nor qualified.
fn label(expression: &str, type_name: &str, options: &TypeOptions) -> Option<String> {
    let (literal, cast) = expression.rsplit_once("::")?;
    let is_recognized = cast == type_name || options.is_since_3(6);
    let is_literal = literal.starts_with('\'') && literal.ends_with('\'');
    first_literal(literal).filter(|_| is_recognized && is_literal)
}
