//! Rejects files that a registry would not accept: duplicate or invalid names, and invalid field numbers. The messages
//! match Google's library, which the Java converter uses.

use std::collections::{HashMap, HashSet};

use towpath_connect::{ConnectorError, Result};

use super::{FieldKind, MessageDef, ProtoFile};
use crate::names::{is_identifier, is_package_part};

/// The highest field number that the wire format supports.
const MAX_NUMBER: i32 = (1 << 29) - 1;

impl ProtoFile {
    /// Validates the root message and everything nested in it.
    ///
    /// # Errors
    /// `Data` describing the first problem.
    pub(crate) fn check(&self) -> Result<()> {
        let package = self.package.as_deref();
        let parts = package.into_iter().flat_map(|package| package.split('.'));
        for name in parts
            .filter(|part| !is_package_part(part))
            .chain([self.root.name.as_str()])
        {
            identifier(package.unwrap_or(name), name)?;
        }
        let root = match package {
            Some(package) => format!("{package}.{}", self.root.name),
            None => self.root.name.clone(),
        };
        message(&self.root, &root)
    }
}

fn message(def: &MessageDef, full_name: &str) -> Result<()> {
    let mut taken = HashSet::new();
    let mut symbol = |name: &str| {
        let name_here = format!("{full_name}.{name}");
        identifier(&name_here, name)?;
        if taken.insert(name.to_owned()) {
            return Ok(());
        }
        Err(invalid(
            &name_here,
            &format!("\"{name}\" is already defined in \"{full_name}\"."),
        ))
    };

    def.oneofs.iter().try_for_each(|name| symbol(name))?;
    for nested in &def.messages {
        symbol(&nested.name)?;
    }
    for nested in &def.enums {
        symbol(&nested.name)?;
        if nested.values.is_empty() {
            let name = format!("{full_name}.{}", nested.name);
            return Err(invalid(&name, "Enums must contain at least one value."));
        }
        // Validate the symbols' names but do not require them to be unique across enums. Unlike protoc, Google's Java
        // library lets two enums of a message share a symbol.
        for (name, _) in &nested.values {
            identifier(&format!("{full_name}.{name}"), name)?;
        }
    }
    for field in &def.fields {
        symbol(&field.name)?;
    }

    numbers(def, full_name)?;
    def.messages
        .iter()
        .try_for_each(|nested| message(nested, &format!("{full_name}.{}", nested.name)))
}

fn numbers(def: &MessageDef, full_name: &str) -> Result<()> {
    let mut taken: HashMap<i32, &str> = HashMap::new();
    for field in &def.fields {
        let name = format!("{full_name}.{}", field.name);
        if field.number < 1 {
            return Err(invalid(&name, "Field numbers must be positive integers."));
        }
        if field.number > MAX_NUMBER {
            return Err(invalid(
                &name,
                &format!("Field numbers cannot be greater than {MAX_NUMBER}."),
            ));
        }

        if let Some(other) = taken.insert(field.number, &field.name) {
            let number = field.number;
            return Err(invalid(
                &name,
                &format!(
                    "Field number {number} has already been used in \"{full_name}\" by field \"{other}\"."
                ),
            ));
        }
        if let FieldKind::Named(kind) = &field.kind
            && !is_identifier(kind)
        {
            return Err(invalid(&name, &format!("\"{kind}\" is not defined.")));
        }
    }
    Ok(())
}

fn identifier(full_name: &str, name: &str) -> Result<()> {
    if is_identifier(name) {
        return Ok(());
    }
    let hint = ConnectorError::data(if name.is_empty() {
        "rename the schema with the transform `SetSchemaMetadata`"
    } else {
        "`scrub.invalid.names=true` changes such names"
    });
    Err(invalid(full_name, &format!("\"{name}\" is not a valid identifier.")).with_source(hint))
}

fn invalid(name: &str, problem: &str) -> ConnectorError {
    ConnectorError::data(format!("Invalid protobuf schema definition: {name}: {problem}"))
}
