//! Converts `allOf`, and schemas whose keywords combine the same way. The properties of all subschemas merge into one
//! struct. Without properties, the most specific subschema determines the type.

use std::collections::HashSet;

use indexmap::IndexMap;
use towpath_connect::{ConnectorError, Result, SchemaBuilder, SchemaRef};

use super::document::Subschema;
use super::keywords::{self, Criterion, Loaded, Node};
use super::read::{SchemaReader, Use};

/// Maps each property name to its schema and whether it is required.
type Properties<'d> = IndexMap<&'d str, (Subschema<'d>, bool)>;

impl<'d> SchemaReader<'d> {
    pub(super) fn all_of(&mut self, parts: &[Loaded<'d>], used: Use) -> Result<SchemaRef> {
        let mut properties = Properties::new();
        for part in parts {
            self.collect(part, &mut properties, &mut HashSet::new())?;
        }
        if !properties.is_empty() {
            let mut builder = SchemaBuilder::new_struct().with_optional(used.optional);
            for (name, (subschema, is_required)) in properties {
                builder = builder.field(name, self.property(name, &subschema, is_required)?);
            }
            return builder.build();
        }
        match decisive(parts) {
            Some(part) => self.loaded(part, used),
            None => Err(ConnectorError::data(
                "Unsupported criterion allOf: its schemas have neither properties nor a type that Kafka Connect can use",
            )),
        }
    }

    /// Adds the properties of a schema, its references and its own `allOf`.
    fn collect(
        &self,
        schema: &Loaded<'d>,
        properties: &mut Properties<'d>,
        visited: &mut HashSet<usize>,
    ) -> Result<()> {
        match &schema.node {
            Node::Combined(Criterion::All | Criterion::Keywords, parts) => parts
                .iter()
                .try_for_each(|part| self.collect(part, properties, visited)),
            Node::Object(object) => {
                let own = object.properties();
                properties.extend(own.map(|(name, subschema)| (name, (subschema, object.requires(name)))));
                Ok(())
            }
            Node::Reference(subschema) if visited.insert(std::ptr::from_ref(subschema.json).addr()) => {
                let referred = keywords::load(self.documents, self.dialect, subschema)?;
                self.collect(&referred, properties, visited)
            }
            _ => Ok(()),
        }
    }
}

/// Returns the subschema that determines the type. Among several of the same kind, the last one wins.
fn decisive<'p, 'd>(parts: &'p [Loaded<'d>]) -> Option<&'p Loaded<'d>> {
    let last = |is: fn(&Node<'_>) -> bool| parts.iter().rev().find(|part| is(&part.node));
    let combined = last(|node| matches!(node, Node::Combined(..)));
    let string = last(|node| matches!(node, Node::String));
    let number = last(|node| matches!(node, Node::Integer | Node::Number));
    if combined.is_some() {
        return combined;
    }
    if last(|node| matches!(node, Node::Const(_))).is_some() {
        return string.or(number);
    }
    let values = last(|node| matches!(node, Node::Enum(_)));
    if values.is_some() {
        return string.and(values).or(number);
    }
    // Prefer a number subschema to a string subschema, because the string subschema is often only implied by the
    // number's `format` keyword.
    if string.is_some() {
        return number.or(string);
    }
    last(|node| matches!(node, Node::Reference(_)))
}
