//! Derives the schema of a struct with added fields, and builds its values.

use std::sync::Arc;

use towpath_connect::{ConnectorError, Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

/// A field to set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) path: &'a [String],
    pub(super) schema: &'a SchemaRef,
    /// The position in `path` of the first parent that is null.
    pub(super) null_parent: Option<usize>,
    /// The index of the field's value among those passed to [`Plan::apply`].
    pub(super) value: usize,
}

/// How to extend one struct.
#[derive(Debug)]
pub(super) struct Plan {
    schema: SchemaRef,
    /// The name of each field to set, and the index of its value.
    fields: Vec<(String, usize)>,
    children: Vec<Child>,
}

/// A nested struct that gets fields.
#[derive(Debug)]
struct Child {
    index: usize,
    is_new: bool,
    plan: Plan,
}

impl Plan {
    pub(super) fn new(old: &Schema, targets: &[Target<'_>], creates_parents: bool) -> Result<Self> {
        Self::at_depth(Some(old), targets, 0, creates_parents)
    }

    /// Builds the plan for the struct at the first `depth` path segments, which all `targets` share. `old` is `None` if
    /// that struct does not exist yet.
    fn at_depth(
        old: Option<&Schema>,
        targets: &[Target<'_>],
        depth: usize,
        creates_parents: bool,
    ) -> Result<Self> {
        let (own, nested): (Vec<Target<'_>>, Vec<Target<'_>>) =
            targets.iter().partition(|target| target.path.len() == depth + 1);
        let old_fields = old.map_or(&[][..], Schema::fields).iter();
        let mut fields: Vec<(&str, SchemaRef)> = old_fields
            .map(|field| (&*field.name, Arc::clone(&field.schema)))
            .collect();
        for target in &own {
            if fields.iter().all(|(name, _)| *name != target.path[depth]) {
                fields.push((&target.path[depth], Arc::clone(target.schema)));
            }
        }

        let mut children: Vec<Child> = Vec::new();
        for target in &nested {
            let name = target.path[depth].as_str();
            let existing = fields.iter().position(|(other, _)| *other == name);
            let index = existing.unwrap_or(fields.len());
            if children.iter().any(|child| child.index == index) || (existing.is_none() && !creates_parents) {
                continue;
            }
            let parent = existing.map(|index| &*fields[index].1);
            if let Some(parent) = parent.filter(|parent| parent.kind() != Type::Struct) {
                return Err(ConnectorError::data(format!(
                    "cannot add the field `{}`, because `{name}` has the type {}; name a struct in `fields`",
                    target.path.join("."),
                    parent.kind()
                )));
            }

            let below: Vec<_> = nested
                .iter()
                .copied()
                .filter(|other| other.path[depth] == name)
                .collect();
            let plan = Self::at_depth(parent, &below, depth + 1, creates_parents)?;
            let field = (name, Arc::clone(&plan.schema));
            match existing {
                Some(index) => fields[index] = field,
                None => fields.push(field),
            }
            let is_new = existing.is_none();
            children.push(Child { index, is_new, plan });
        }

        // Make an extended struct required, as Debezium does, unless it is null. A null struct stays optional, so that
        // converters accept it.
        let is_null = targets
            .iter()
            .any(|target| target.null_parent.is_some_and(|at| at < depth));
        let mut builder = match old {
            Some(old) => SchemaBuilder::copy_basics(old, SchemaBuilder::new_struct()).with_optional(is_null),
            None => SchemaBuilder::new_struct().optional(),
        };
        for (name, schema) in fields {
            builder = builder.field(name, schema);
        }

        Ok(Self {
            schema: builder.build()?,
            fields: own
                .iter()
                .map(|target| (target.path[depth].clone(), target.value))
                .collect(),
            children,
        })
    }

    /// Builds the new struct from the values of the old one. Takes the values of the added fields out of `added`.
    pub(super) fn apply(&self, mut values: Vec<Value>, added: &mut [Value]) -> Result<Struct> {
        values.resize(self.schema.fields().len(), Value::Null);
        for child in &self.children {
            values[child.index] = match std::mem::take(&mut values[child.index]) {
                Value::Struct(old) => Value::Struct(child.plan.apply(old.into_values(), added)?),
                _ if child.is_new => Value::Struct(child.plan.apply(Vec::new(), added)?),
                other => other,
            };
        }
        let mut new = Struct::of(Arc::clone(&self.schema), values)?;
        for (name, index) in &self.fields {
            new.put(name, std::mem::take(&mut added[*index]))?;
        }
        Ok(new)
    }
}
