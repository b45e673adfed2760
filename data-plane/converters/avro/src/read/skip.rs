//! Skips the values of fields that the reader schema lacks.

use std::sync::Arc;

use crate::input::Input;
use crate::schema::{AvroSchema, Kind, Node, Primitive, Shape};
use crate::value_error::ValueError;

/// The maximum nesting depth of a value. The limit is needed because schemas can be recursive.
const MAX_DEPTH: usize = 200;

#[derive(Debug)]
pub(super) struct Skip {
    schema: Arc<AvroSchema>,
    node: Node,
}

impl Skip {
    pub(super) fn new(schema: &Arc<AvroSchema>, node: &Node) -> Self {
        Self {
            schema: Arc::clone(schema),
            node: node.clone(),
        }
    }

    pub(super) fn skip(&self, input: &mut Input<'_>) -> Result<(), ValueError> {
        self.node(&self.node, input, 0)
    }

    fn node(&self, node: &Node, input: &mut Input<'_>, depth: usize) -> Result<(), ValueError> {
        if depth > MAX_DEPTH {
            return Err(ValueError::encoding(format!(
                "a value is nested deeper than {MAX_DEPTH} levels"
            )));
        }

        // Nested empty records consume no input, so charge each value against the budget.
        input.charge_values(1)?;
        match &node.kind {
            Kind::Primitive(primitive) => primitive_value(*primitive, input),
            Kind::Array(items) => elements(input, |input| self.node(items, input, depth + 1)),
            Kind::Map(values) => elements(input, |input| {
                input.borrowed(None)?;
                self.node(values, input, depth + 1)
            }),
            Kind::Union(types) => {
                let place = input.long()?;
                match usize::try_from(place).ok().and_then(|place| types.get(place)) {
                    Some(node) => self.node(node, input, depth + 1),
                    None => Err(ValueError::encoding(format!(
                        "branch index {place} is out of range for a union of {} types",
                        types.len()
                    ))),
                }
            }
            Kind::Named(index) => match &self.schema.types[*index].shape {
                Shape::Record(fields) => fields
                    .iter()
                    .try_for_each(|field| self.node(&field.node, input, depth + 1)),
                Shape::Enum { .. } => input.long().map(|_| ()),
                Shape::Fixed(size) => input.borrowed(Some(*size)).map(|_| ()),
            },
        }
    }
}

fn primitive_value(primitive: Primitive, input: &mut Input<'_>) -> Result<(), ValueError> {
    match primitive {
        Primitive::Null => Ok(()),
        Primitive::Boolean => input.boolean().map(|_| ()),
        Primitive::Int | Primitive::Long => input.long().map(|_| ()),
        Primitive::Float => input.float().map(|_| ()),
        Primitive::Double => input.double().map(|_| ()),
        Primitive::Bytes | Primitive::String => input.borrowed(None).map(|_| ()),
    }
}

fn elements(
    input: &mut Input<'_>,
    mut skip: impl FnMut(&mut Input<'_>) -> Result<(), ValueError>,
) -> Result<(), ValueError> {
    loop {
        let count = input.block(0)?;
        if count == 0 {
            return Ok(());
        }
        for _ in 0..count {
            skip(input)?;
        }
    }
}
