//! Formats a `.proto` file as text.

use std::fmt::{self, Display, Formatter};

use super::{EnumDef, FieldDef, Label, MessageDef, ProtoFile};

const FIELD_META: &str = "confluent.field_meta";

impl Display for ProtoFile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("syntax = \"proto3\";\n")?;
        if let Some(package) = &self.package {
            writeln!(f, "package {package};")?;
        }
        if !self.imports.is_empty() {
            f.write_str("\n")?;
        }
        for import in &self.imports {
            writeln!(f, "import \"{import}\";")?;
        }
        f.write_str("\n")?;
        message(f, &self.root, 0)
    }
}

/// Writes the indentation for this depth. Blank lines are indented too.
fn indent(f: &mut Formatter<'_>, depth: usize) -> fmt::Result {
    write!(f, "{:1$}", "", depth * 2)
}

/// Writes the separator before a group of members: a newline after the opening brace, or else a blank line.
fn gap(f: &mut Formatter<'_>, first: &mut bool, depth: usize) -> fmt::Result {
    if !std::mem::take(first) {
        indent(f, depth)?;
    }
    f.write_str("\n")
}

fn message(f: &mut Formatter<'_>, message_def: &MessageDef, depth: usize) -> fmt::Result {
    indent(f, depth)?;
    write!(f, "message {} {{", message_def.name)?;
    let mut first = true;

    let in_oneof = |field: &&FieldDef| matches!(field.label, Label::OneOf(_));
    if !message_def.fields.iter().all(|field| in_oneof(&field)) {
        gap(f, &mut first, depth)?;
    }
    for field_def in message_def.fields.iter().filter(|field| !in_oneof(field)) {
        field(f, field_def, depth + 1)?;
    }

    if message_def.fields.iter().any(|field| in_oneof(&field)) {
        gap(f, &mut first, depth)?;
    }
    for (index, name) in message_def.oneofs.iter().enumerate() {
        let mut members = message_def
            .fields
            .iter()
            .filter(|field| field.label == Label::OneOf(index))
            .peekable();
        if members.peek().is_none() {
            continue;
        }
        indent(f, depth + 1)?;
        writeln!(f, "oneof {name} {{")?;
        for member in members {
            field(f, member, depth + 2)?;
        }
        indent(f, depth + 1)?;
        f.write_str("}\n")?;
    }

    if !message_def.messages.is_empty() || !message_def.enums.is_empty() {
        gap(f, &mut first, depth)?;
    }
    for nested in &message_def.messages {
        message(f, nested, depth + 1)?;
    }
    for nested in &message_def.enums {
        enumeration(f, nested, depth + 1)?;
    }

    if !first {
        indent(f, depth)?;
    }
    f.write_str("}\n")
}

fn field(f: &mut Formatter<'_>, field: &FieldDef, depth: usize) -> fmt::Result {
    indent(f, depth)?;
    f.write_str(match field.label {
        Label::Optional => "optional ",
        Label::Repeated => "repeated ",
        Label::Plain | Label::OneOf(_) => "",
    })?;
    write!(f, "{} {} = {}", field.kind.name(), field.name, field.number)?;
    if !field.params.is_empty() {
        params(f, &field.params, depth)?;
    }
    f.write_str(";\n")
}

fn params(f: &mut Formatter<'_>, params: &[(&str, String)], depth: usize) -> fmt::Result {
    writeln!(f, " [({FIELD_META}) = {{")?;
    indent(f, depth + 1)?;
    f.write_str("params: [\n")?;

    for (index, (key, value)) in params.iter().enumerate() {
        indent(f, depth + 2)?;
        f.write_str("{\n")?;
        let value = value.escape_default();
        let pair = [("key", format!("\"{key}\"")), ("value", format!("\"{value}\""))];
        // Write `value` before `key` for these two parameters, as the Java converter does. The order matters, because
        // the registry compares schemas as text.
        let value_first = matches!(*key, "precision" | "scale");
        let [one, other] = if value_first { [1, 0] } else { [0, 1] };

        indent(f, depth + 3)?;
        writeln!(f, "{}: {},", pair[one].0, pair[one].1)?;
        indent(f, depth + 3)?;
        writeln!(f, "{}: {}", pair[other].0, pair[other].1)?;
        indent(f, depth + 2)?;
        f.write_str(if index + 1 < params.len() { "},\n" } else { "}\n" })?;
    }

    indent(f, depth + 1)?;
    f.write_str("]\n")?;
    indent(f, depth)?;
    f.write_str("}]")
}

fn enumeration(f: &mut Formatter<'_>, enum_def: &EnumDef, depth: usize) -> fmt::Result {
    indent(f, depth)?;
    writeln!(f, "enum {} {{", enum_def.name)?;
    for (name, number) in &enum_def.values {
        indent(f, depth + 1)?;
        writeln!(f, "{name} = {number};")?;
    }
    indent(f, depth)?;
    f.write_str("}\n")
}
