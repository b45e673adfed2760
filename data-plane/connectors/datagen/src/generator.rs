//! The tree of rules that generates values. The `schema` and `annotations` modules build it with no empty ranges.

use std::ops::Range;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;
use towpath_connect::{ConnectorError, Decimal, Result, SchemaRef, Struct, Value};

use crate::literal;
use crate::text::Text;

/// The memory limit for one record, and also for one batch. It is far above Kafka's default message size limit.
pub(crate) const MAX_RECORD_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct Generator {
    pub(crate) schema: SchemaRef,
    pub(crate) rule: Rule,
}

#[derive(Debug)]
pub(crate) enum Rule {
    Options {
        values: Vec<Value>,
        max_bytes: usize,
    },
    Odds(f64),
    /// A random integer. For a logical type, the integer is the days, the milliseconds or the unscaled value.
    Integer(Range<i128>),
    Float(Range<f64>),
    Counter(Counter),
    Text(Text),
    /// Text that matches a pattern and has a length (in characters) in the given range.
    SizedText(Range<usize>, Text),
    Affixed {
        prefix: String,
        text: Box<Generator>,
        suffix: String,
    },
    Bytes(Range<usize>),
    Array(Range<usize>, Box<Generator>),
    /// The range of entry counts, and the generators for keys and values.
    Map(Range<usize>, Box<[Generator; 2]>),
    Record(Vec<Generator>),
    /// Picks one of the generators at random.
    Either(Vec<Generator>),
    /// A struct in which exactly one field is set.
    Union(Vec<Generator>),
}

/// Counts from `start` in steps, and wraps around on reaching `start + span`. `step` has the sign of `span`.
#[derive(Debug)]
pub(crate) struct Counter {
    pub(crate) start: i128,
    pub(crate) span: i128,
    pub(crate) step: i128,
    /// How far the next value is from `start`.
    pub(crate) distance: i128,
    /// For floats, the number of decimal places. Counting in fixed point makes steps such as 0.1 add up exactly.
    pub(crate) float_scale: Option<i32>,
}

impl Counter {
    fn advance(&mut self, steps: i64) {
        self.distance = self
            .step
            .saturating_mul(steps.into())
            .saturating_add(self.distance)
            % self.span;
    }
}

impl Generator {
    pub(crate) fn generate(&mut self, random: &mut SmallRng) -> Result<Value> {
        let schema = &self.schema;
        let integer = |number| {
            literal::integer(schema, number)
                .ok_or_else(|| ConnectorError::bug("a generated number does not fit its type"))
        };

        Ok(match &mut self.rule {
            Rule::Options { values, .. } => values[random.random_range(0..values.len())].clone(),
            Rule::Odds(odds) => Value::Boolean(random.random_bool(*odds)),
            Rule::Integer(range) => integer(random.random_range(range.clone()))?,
            Rule::Float(range) => literal::float(schema, random.random_range(range.clone())),
            Rule::Counter(counter) => {
                let number = counter.start + counter.distance;
                counter.advance(1);
                match counter.float_scale {
                    Some(scale) => literal::float(schema, Decimal::new(number, scale).to_f64()),
                    None => integer(number)?,
                }
            }
            Rule::Text(text) => Value::string(text.generate(random)),
            Rule::SizedText(length, text) => Value::string(text.generate_with_length(length, random)),
            Rule::Affixed { prefix, text, suffix } => {
                let text = text.generate(random)?;
                Value::string([prefix, text.as_str().unwrap_or_default(), suffix].concat())
            }
            Rule::Bytes(length) => {
                Value::Bytes(times(length, random).map(|_| random.random::<u8>()).collect())
            }
            Rule::Array(length, items) => Value::Array(
                times(length, random)
                    .map(|_| items.generate(random))
                    .collect::<Result<_>>()?,
            ),
            Rule::Map(length, entry) => {
                let [keys, values] = &mut **entry;
                let entries =
                    times(length, random).map(|_| Ok((keys.generate(random)?, values.generate(random)?)));
                Value::Map(entries.collect::<Result<_>>()?)
            }
            Rule::Record(fields) => {
                let values = fields.iter_mut().map(|field| field.generate(random));
                Value::Struct(Struct::of(Arc::clone(schema), values.collect::<Result<_>>()?)?)
            }
            Rule::Either(branches) => {
                let chosen = random.random_range(0..branches.len());
                branches[chosen].generate(random)?
            }
            Rule::Union(branches) => {
                let chosen = random.random_range(0..branches.len());
                let mut values = vec![Value::Null; branches.len()];
                values[chosen] = branches[chosen].generate(random)?;
                Value::Struct(Struct::of(Arc::clone(schema), values)?)
            }
        })
    }

    /// Advances every counter by one step for each record that earlier runs of the task generated.
    pub(crate) fn skip(&mut self, records: i64) {
        let parts: &mut [Self] = match &mut self.rule {
            Rule::Counter(counter) => return counter.advance(records),
            Rule::Affixed { text: part, .. } | Rule::Array(_, part) => std::slice::from_mut(part),
            Rule::Map(_, entry) => &mut **entry,
            Rule::Record(parts) | Rule::Either(parts) | Rule::Union(parts) => parts,
            Rule::Options { .. }
            | Rule::Odds(_)
            | Rule::Integer(_)
            | Rule::Float(_)
            | Rule::Text(_)
            | Rule::SizedText(..)
            | Rule::Bytes(_) => return,
        };
        for part in parts {
            part.skip(records);
        }
    }

    /// An estimate of the memory that the largest value takes; never 0.
    pub(crate) fn max_bytes(&self) -> usize {
        let sum = |parts: &[Self]| parts.iter().map(Self::max_bytes).fold(0, usize::saturating_add);
        size_of::<Value>().saturating_add(match &self.rule {
            Rule::Options { max_bytes, .. } => *max_bytes,
            Rule::Odds(_) | Rule::Integer(_) | Rule::Float(_) | Rule::Counter(_) => 0,
            Rule::Text(text) => text.max_bytes(),
            Rule::SizedText(length, text) => {
                length.end.saturating_mul(size_of::<char>()).max(text.max_bytes())
            }
            Rule::Affixed { prefix, text, suffix } => {
                text.max_bytes().saturating_add(prefix.len() + suffix.len())
            }
            Rule::Bytes(length) => length.end,
            Rule::Array(length, items) => items.max_bytes().saturating_mul(length.end - 1),
            Rule::Map(length, entry) => sum(&**entry).saturating_mul(length.end - 1),
            Rule::Record(parts) | Rule::Either(parts) | Rule::Union(parts) => sum(parts),
        })
    }
}

/// Returns `0..n` for a random `n` in `count`, for use as a loop range.
pub(crate) fn times(count: &Range<usize>, random: &mut SmallRng) -> Range<usize> {
    0..random.random_range(count.clone())
}
