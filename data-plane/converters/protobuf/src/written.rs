//! The generated `.proto` text and the write plan for a Connect schema.

use std::sync::{Arc, LazyLock};

use towpath_connect::{ConnectorError, Result, SchemaRef, Type, Value};
use towpath_schema_registry::{KnownSchema, SchemaText, SchemaType};

use crate::files::Files;
use crate::from_schema::proto_file;
use crate::proto_file::WellKnown;
use crate::scalar::{Scalar, WRAPPERS};
use crate::settings::Settings;
use crate::value_error;
use crate::write::Writer;
use crate::write_plan::{MessageWriter, message_writer, root_scalar};

/// The wrappers file used for non-struct values, exactly as the Java converter registers it.
static WRAPPERS_FILE: LazyLock<Arc<SchemaText>> = LazyLock::new(|| {
    Arc::new(SchemaText::new(
        SchemaType::Protobuf,
        include_str!("known/wrappers.proto"),
    ))
});

/// The schema text and write plan for one Connect schema.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) text: Arc<SchemaText>,
    pub(crate) message: String,
    /// The message indexes that locate `message` within `text`.
    path: Vec<i32>,
    root: Root,
    /// The plan for the schema that the registry returned most recently.
    fitted: Option<Fitted>,
}

/// A write plan adapted to a registered schema.
#[derive(Debug)]
struct Fitted {
    schema: Arc<KnownSchema>,
    /// The message indexes in the registered schema.
    path: Vec<i32>,
    /// The adapted plan, or `None` if the registered schema is the same as the generated one.
    root: Option<Root>,
}

#[derive(Debug)]
enum Root {
    Struct(MessageWriter),
    Wrapper(Scalar),
    WellKnown(WellKnown),
}

impl Written {
    /// # Errors
    /// `Data` if Protobuf cannot express the schema.
    pub(crate) fn new(schema: &SchemaRef, settings: &Settings) -> Result<Self> {
        if schema.kind() == Type::Struct {
            let file = proto_file(schema, settings)?;
            let message = match &file.package {
                Some(package) => format!("{package}.{}", file.root.name),
                None => file.root.name.clone(),
            };
            return Ok(Self {
                text: Arc::new(SchemaText::new(SchemaType::Protobuf, file.to_string())),
                message,
                path: vec![0],
                root: Root::Struct(message_writer(schema, &file, settings)?),
                fitted: None,
            });
        }

        // Register the logical type's own message. Confluent's converter instead labels the same payload with the
        // schema ID of `DoubleValue`, so no reader can decode its output.
        if let Some(known) = WellKnown::from_schema(schema) {
            return Ok(Self {
                text: Arc::new(SchemaText::new(SchemaType::Protobuf, known.definition())),
                message: known.name().to_owned(),
                path: vec![0],
                root: Root::WellKnown(known),
                fitted: None,
            });
        }

        let scalar = scalar(schema)?;
        let place = WRAPPERS.iter().position(|(_, held)| *held == scalar);
        Ok(Self {
            text: Arc::clone(&WRAPPERS_FILE),
            message: scalar.wrapper().to_owned(),
            path: vec![
                place
                    .and_then(|place| i32::try_from(place).ok())
                    .unwrap_or_default(),
            ],
            root: Root::Wrapper(scalar),
            fitted: None,
        })
    }

    /// Returns the message indexes in the registered schema, which may differ from the generated one.
    pub(crate) fn path_in(&mut self, known: &Arc<KnownSchema>) -> Result<&[i32]> {
        let fitted = match self.fitted.take() {
            Some(last) if Arc::ptr_eq(&last.schema, known) => last,
            _ => self.fit(known)?,
        };
        Ok(&self.fitted.insert(fitted).path)
    }

    fn fit(&self, known: &Arc<KnownSchema>) -> Result<Fitted> {
        let mut fitted = Fitted {
            schema: Arc::clone(known),
            path: self.path.clone(),
            root: None,
        };

        if known.schema.text != self.text.text {
            let files = Files::from_known(known)?;
            // If the file lacks the message, use its first message, as the Java converter does.
            fitted.path = match (files.path_of(&self.message), &self.root) {
                (Some(path), _) => path,
                (None, Root::Struct(_) | Root::Wrapper(_)) => vec![0],
                (None, Root::WellKnown(_)) => {
                    return Err(ConnectorError::data(format!(
                        "the registered schema has no message {}; wrap the value in a struct with the HoistField transform",
                        self.message
                    )));
                }
            };

            if let Some(name) = files.message_at(&fitted.path) {
                let symbols = files.symbols();
                fitted.root = Some(match &self.root {
                    Root::Struct(writer) => Root::Struct(writer.clone().renumbered(&symbols, &name)?),
                    Root::Wrapper(scalar) => Root::Wrapper(root_scalar(*scalar, &symbols, &name)?),
                    Root::WellKnown(known) => Root::WellKnown(*known),
                });
            }
        }
        Ok(fitted)
    }

    /// Appends a value as a Protobuf message.
    pub(crate) fn write(
        &self,
        value: &Value,
        out: &mut Vec<u8>,
        settings: &Settings,
    ) -> value_error::Result<()> {
        let mut writer = Writer {
            out,
            null_defaults: settings.null_defaults,
        };
        let fitted = self.fitted.as_ref().and_then(|fitted| fitted.root.as_ref());
        match fitted.unwrap_or(&self.root) {
            Root::Struct(plan) => writer.message(plan, value),
            Root::Wrapper(scalar) => writer.wrapper(*scalar, value),
            Root::WellKnown(known) => writer.known(*known, value),
        }
    }
}

/// Returns the scalar type of the wrapper for a non-struct value.
fn scalar(schema: &SchemaRef) -> Result<Scalar> {
    Ok(match schema.kind() {
        Type::Int8 | Type::Int16 | Type::Int32 => Scalar::Int32,
        Type::Int64 => Scalar::Int64,
        Type::Float32 => Scalar::Float,
        Type::Float64 => Scalar::Double,
        Type::Boolean => Scalar::Bool,
        Type::String => Scalar::String,
        Type::Bytes => Scalar::Bytes,
        kind @ (Type::Array | Type::Map | Type::Struct) => {
            return Err(ConnectorError::data(format!(
                "Unsupported root schema of type {kind}"
            )));
        }
    })
}
