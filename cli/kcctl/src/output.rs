//! The output formats of `-o`: tables and sentences, JSON, or YAML.

mod java_json;
pub(crate) mod quoted_yaml;

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

pub(crate) use self::java_json::pretty as pretty_json;
use crate::printer::Printer;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    #[default]
    #[value(alias = "text")]
    Table,
    Json,
    Yaml,
}

/// Prints a sequence of JSON or YAML documents.
#[derive(Debug)]
pub(crate) struct Documents<'a> {
    printer: &'a Printer,
    format: Format,
    printed: usize,
}

impl<'a> Documents<'a> {
    pub(crate) fn new(printer: &'a Printer, format: Format) -> Self {
        Self {
            printer,
            format,
            printed: 0,
        }
    }

    pub(crate) fn print(&mut self, document: &impl Serialize) {
        let value = serde_json::to_value(document).expect("what kcctl shows has texts as keys");
        if self.format == Format::Yaml {
            if self.printed > 0 {
                self.printer.document("---");
            }
            let text = yaml_serde::to_string(&yaml(value)).expect("a tree of plain values can be written");
            self.printer.document(text.trim_end());
        } else {
            self.printer.document(&pretty_json(&value));
        }
        self.printed += 1;
    }
}

/// Prints a single document.
pub(crate) fn print(printer: &Printer, format: Format, document: &impl Serialize) {
    Documents::new(printer, format).print(document);
}

/// Reports the results of a command. Table format prints a sentence per item immediately; JSON and YAML print one
/// document at the end.
#[derive(Debug)]
pub(crate) struct Outcomes<'a> {
    printer: &'a Printer,
    format: Format,
    done: Vec<Value>,
}

impl<'a> Outcomes<'a> {
    pub(crate) fn new(printer: &'a Printer, format: Format) -> Self {
        Self {
            printer,
            format,
            done: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, sentence: &str, outcome: Value) {
        if self.format == Format::Table {
            self.printer.note(sentence);
        } else {
            self.done.push(outcome);
        }
    }

    /// Prints the collected results. Call this even if the command failed partway.
    pub(crate) fn finish(self) {
        if self.format != Format::Table {
            print(self.printer, self.format, &self.done);
        }
    }
}

/// Converts JSON to YAML explicitly, because `serde_json` stores numbers as text that only its own serializer
/// understands.
fn yaml(value: Value) -> yaml_serde::Value {
    use yaml_serde::Value as Yaml;
    match value {
        Value::Null => Yaml::Null,
        Value::Bool(value) => Yaml::Bool(value),
        Value::String(value) => Yaml::String(value),
        Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
            (Some(number), _, _) => Yaml::Number(number.into()),
            (_, Some(number), _) => Yaml::Number(number.into()),
            (_, _, Some(number)) => Yaml::Number(number.into()),
            (None, None, None) => Yaml::String(number.to_string()),
        },
        Value::Array(items) => Yaml::Sequence(items.into_iter().map(yaml).collect()),
        Value::Object(members) => Yaml::Mapping(
            members
                .into_iter()
                .map(|(key, value)| (Yaml::String(key), yaml(value)))
                .collect(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_output_preserves_number_and_string_types() {
        let value: Value = serde_json::from_str(r#"{"a":1,"b":"1","c":-2,"d":1.5,"e":[null,true]}"#).unwrap();
        let text = yaml_serde::to_string(&yaml(value)).unwrap();
        assert_eq!(text, "a: 1\nb: '1'\nc: -2\nd: 1.5\ne:\n- null\n- true\n");
    }
}
