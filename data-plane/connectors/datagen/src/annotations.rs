//! Converts the `arg.properties` annotations of one Avro type into a generator `Rule`. Each annotation is removed
//! when it is used, so the remaining ones can be reported as unused.

use std::ops::Range;
use std::sync::Arc;

use serde_json::{Map, Value as Json};
use towpath_connect::data::logical;
use towpath_connect::{Decimal, Schema, SchemaRef, Type, Value};

use crate::generator::{Counter, Generator, Rule};
use crate::text::Text;
use crate::{literal, schema_text};

pub(crate) const PROPERTY: &str = "arg.properties";
/// The default length of strings, bytes, arrays and maps, as in the Java connector.
const DEFAULT_LENGTH: Range<usize> = 8..16;
/// The minimum number of decimal places that a float counter uses.
const MIN_FLOAT_SCALE: i32 = 9;
const NUMBER_NAMES: [&str; 6] = ["min", "max", "start", "restart", "step", "initial"];

#[derive(Debug)]
pub(crate) struct Annotations(Map<String, Json>);

impl Annotations {
    pub(crate) fn from_type(avro: &Json) -> Result<Self, String> {
        match &avro[PROPERTY] {
            Json::Null => Ok(Self(Map::new())),
            Json::Object(entries) => Ok(Self(entries.clone())),
            _ => Err(format!("`{PROPERTY}` must be an object")),
        }
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<Json> {
        self.0.remove(name)
    }

    /// Removes and returns an annotation whose members (`min`, `max`, `step`, ...) must be numbers.
    fn take_numbers(&mut self, name: &str) -> Result<Option<Json>, String> {
        let json = self.take(name);
        let is_quoted = |member: &&str| json.as_ref().is_some_and(|json| json[*member].is_string());
        match NUMBER_NAMES.into_iter().find(is_quoted) {
            Some(member) => Err(format!(
                "`{member}` of `{name}` must not be a string; remove its quotes"
            )),
            None => Ok(json),
        }
    }

    pub(crate) fn unused(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Applies the `options`, `iteration`, `prefix` and `suffix` annotations to the type's generator.
    pub(crate) fn apply(&mut self, Generator { schema, mut rule }: Generator) -> Result<Generator, String> {
        if let Some(list) = self.take("options") {
            rule = options(&schema, &as_utf8_bytes(&schema, list))?;
        } else if let Some(iteration) = self.take_numbers("iteration")? {
            rule = Rule::Counter(typed_counter(&schema, &iteration).ok_or(
                "`iteration` needs a `start` and an `initial` that fit the type, and a `step` that leads from `start` to `restart`",
            )?);
        }
        // The Java generator adds no prefix or suffix to options.
        if schema.kind() == Type::String && !matches!(rule, Rule::Options { .. }) {
            let prefix = self.string("prefix")?.unwrap_or_default();
            let suffix = self.string("suffix")?.unwrap_or_default();
            if !prefix.is_empty() || !suffix.is_empty() {
                let text = Box::new(Generator {
                    schema: Arc::clone(&schema),
                    rule,
                });
                rule = Rule::Affixed { prefix, text, suffix };
            }
        }
        Ok(Generator { schema, rule })
    }

    pub(crate) fn length(&mut self) -> Result<Range<usize>, String> {
        let Some(length) = self.take_numbers("length")? else {
            return Ok(DEFAULT_LENGTH);
        };
        let count = |json: &Json| usize::try_from(json.as_i64()?).ok();
        let range = match count(&length) {
            Some(exact) => Some(exact..exact + 1),
            None => {
                let min = length.get("min").and_then(count).unwrap_or(0);
                range(&length, 0..min + DEFAULT_LENGTH.end, count)
            }
        };
        Ok(range.ok_or("`length` must be a count, or have a `min` that is less than its `max`")?)
    }

    pub(crate) fn text(&mut self) -> Result<Rule, String> {
        Ok(match self.string("regex")? {
            Some(pattern) if self.0.contains_key("length") => {
                Rule::SizedText(self.length()?, Text::matching(&pattern)?)
            }
            Some(pattern) => Rule::Text(Text::matching(&pattern)?),
            None => Rule::Text(Text::letters(self.length()?)),
        })
    }

    pub(crate) fn odds(&mut self) -> Result<Rule, String> {
        let odds = self.take("odds").map_or(Some(0.5), |odds| odds.as_f64());
        Ok(Rule::Odds(
            odds.filter(|odds| (0.0..=1.0).contains(odds))
                .ok_or("`odds` must be between 0 and 1")?,
        ))
    }

    pub(crate) fn number(&mut self, schema: &Schema) -> Result<Rule, String> {
        let is_float = matches!(schema.kind(), Type::Float32 | Type::Float64);
        let bounds = literal::bounds(schema);
        let rule = match self.take_numbers("range")? {
            None if is_float => Some(Rule::Float(0.0..1.0)),
            None => Some(Rule::Integer(bounds)),
            Some(json) if is_float => range(&json, f32::MIN.into()..f32::MAX.into(), Json::as_f64)
                .filter(|range| (range.end - range.start).is_finite())
                .map(Rule::Float),
            Some(json) => range(&json, bounds.clone(), |limit| literal::unscaled(schema, limit))
                .filter(|range| bounds.start <= range.start && range.end <= bounds.end)
                .map(Rule::Integer),
        };
        Ok(rule.ok_or("`range` must have a `min` that is less than its `max`, and both must fit the type")?)
    }

    fn string(&mut self, name: &str) -> Result<Option<String>, String> {
        match self.take(name) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(_) => Err(format!("`{name}` must be a string")),
        }
    }
}

pub(crate) fn options(schema: &SchemaRef, list: &Json) -> Result<Rule, String> {
    if let (Some(file), Some("json")) = (list["file"].as_str(), list["encoding"].as_str()) {
        let text = schema_text::read_file(file)?;
        let list: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
        let list = list.map_err(|cause| format!("file \"{file}\" is not valid JSON: {cause}"))?;
        return options(schema, &Json::Array(list));
    }

    let list = list.as_array().filter(|list| !list.is_empty());
    let list =
        list.ok_or("`options` must be a non-empty list, or have a `file` with the `encoding` `json`")?;

    let mut values = Vec::new();
    let mut max_bytes = 0;
    for (json, number) in list.iter().zip(1..) {
        let value =
            literal::value(schema, json).ok_or_else(|| format!("option {number} does not fit the type"))?;
        max_bytes = max_bytes.max(json.to_string().len() + value.count() * size_of::<Value>());
        values.push(value);
    }
    Ok(Rule::Options { values, max_bytes })
}

/// Rewrites the `options` of a `bytes` type as UTF-8, like the Java generator, in Avro's one-character-per-byte
/// notation.
fn as_utf8_bytes(schema: &Schema, mut list: Json) -> Json {
    if schema.kind() == Type::Bytes && schema.name() != Some(logical::DECIMAL) {
        for option in list.as_array_mut().into_iter().flatten() {
            if let Json::String(text) = option {
                *text = text.bytes().map(char::from).collect();
            }
        }
    }
    list
}

/// Parses a range from `min` (inclusive) to `max` (exclusive).
fn range<T: PartialOrd>(
    json: &Json,
    default: Range<T>,
    read: impl Fn(&Json) -> Option<T>,
) -> Option<Range<T>> {
    let limit = |name, default| json.as_object()?.get(name).map_or(Some(default), &read);
    Some(limit("min", default.start)?..limit("max", default.end)?).filter(|range| !range.is_empty())
}

/// Builds a counter for the type. Floats count in fixed point, with as many decimal places as the annotation needs.
fn typed_counter(schema: &Schema, json: &Json) -> Option<Counter> {
    if !matches!(schema.kind(), Type::Float32 | Type::Float64) {
        return counter(schema, json);
    }

    let scale_of = |name| {
        Some(
            json[name]
                .as_number()?
                .to_string()
                .parse::<Decimal>()
                .ok()?
                .scale(),
        )
    };
    let scale = NUMBER_NAMES
        .into_iter()
        .filter_map(scale_of)
        .fold(MIN_FLOAT_SCALE, i32::max);

    let units = logical::decimal(scale).build().ok()?;
    Some(Counter {
        float_scale: Some(scale),
        ..counter(&units, json)?
    })
}

fn counter(schema: &Schema, json: &Json) -> Option<Counter> {
    let read = |name, default| {
        json.get(name)
            .map_or(default, |number| literal::unscaled(schema, number))
    };

    let bounds = literal::bounds(schema);
    let start = read("start", None).filter(|start| bounds.contains(start))?;
    literal::integer(schema, start)?;
    if schema.kind() == Type::Boolean {
        return Some(Counter {
            start: 0,
            span: 2,
            step: 1,
            distance: start,
            float_scale: None,
        });
    }

    let direction = if read("restart", Some(start))? < start {
        -1
    } else {
        1
    };
    let step = read("step", literal::unscaled(schema, &direction.into()))?;
    let below = bounds.start - 1;
    let above = bounds.end;
    let span = read("restart", Some(if step < 0 { below } else { above }))?.clamp(below, above) - start;
    let distance = read("initial", Some(start)).filter(|initial| bounds.contains(initial))? - start;

    let is_valid = step.signum() * span.signum() == 1;
    is_valid.then(|| Counter {
        start,
        span,
        step,
        distance: distance % span,
        float_scale: None,
    })
}
