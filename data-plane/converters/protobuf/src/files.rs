//! Parses the `.proto` files of a registered schema and looks up their messages and enums.
//!
//! The files were validated at registration, so missing imports and unknown options are not errors here.

mod packages;

use std::collections::{HashMap, HashSet};

use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use protox::file::File;
use towpath_connect::{ConnectorError, Result};
use towpath_schema_registry::{KnownSchema, SchemaText};

use crate::field_meta;
use crate::known;
use crate::limits::{MAX_NESTING, MAX_TEXT};

/// A schema's main file, followed by the files it imports.
#[derive(Debug)]
pub(crate) struct Files {
    files: Vec<FileDescriptorProto>,
    /// Whether the main file was registered as source text rather than as a compiled descriptor. In source text,
    /// message indexes do not count the entry messages that the parser generates for maps.
    is_text: bool,
}

/// A message or enum, and the file that defines it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Symbol<'f> {
    Message(&'f DescriptorProto, &'f FileDescriptorProto),
    Enum(&'f EnumDescriptorProto, &'f FileDescriptorProto),
}

/// Symbols by full name.
pub(crate) type Symbols<'f> = HashMap<String, Symbol<'f>>;

impl Files {
    /// # Errors
    /// `Data` if a file cannot be parsed.
    pub(crate) fn from_known(schema: &KnownSchema) -> Result<Self> {
        Self::read(&schema.schema, |name| {
            let mut referenced = schema.referenced.iter();
            referenced
                .find(|(reference, _)| reference == name)
                .map(|(_, text)| text.text.as_ref())
        })
    }

    /// Parses a schema without its references, resolving only well-known imports.
    ///
    /// # Errors
    /// `Data` if the file cannot be parsed.
    pub(crate) fn from_text(schema: &SchemaText) -> Result<Self> {
        Self::read(schema, |_| None)
    }

    fn read<'t>(schema: &SchemaText, referenced: impl Fn(&str) -> Option<&'t str>) -> Result<Self> {
        let (main, is_text) = parse("schema.proto", &schema.text)?;
        let mut files = vec![main];
        let mut seen = HashSet::new();
        let mut next = 0;
        while let Some(file) = files.get(next) {
            for import in file.dependency.clone() {
                let text = referenced(&import);
                // Use the canonical name of a built-in file, because several import paths resolve to the same built-in
                // file.
                let name = text.map_or_else(|| known::main_name(&import), |_| import.as_str());
                if !seen.insert(name.to_owned()) {
                    continue;
                }
                match text {
                    Some(text) => files.push(parse(name, text)?.0),
                    None => files.extend(known::file(name)),
                }
            }
            next += 1;
        }
        Ok(Self { files, is_text })
    }

    /// Returns every message and enum. On a name collision, the main file's definition wins.
    pub(crate) fn symbols(&self) -> Symbols<'_> {
        let mut symbols = HashMap::new();
        for file in self.files.iter().rev() {
            for message in &file.message_type {
                add_message(&mut symbols, file.package(), message, file);
            }
            for def in &file.enum_type {
                symbols.insert(join(file.package(), def.name()), Symbol::Enum(def, file));
            }
        }
        symbols
    }

    /// Returns the full name of the message at these message indexes. The first index selects a top-level message, and
    /// each later index selects a nested message.
    pub(crate) fn message_at(&self, indexes: &[i32]) -> Option<String> {
        let file = self.own()?;
        let mut messages = &file.message_type;
        let mut name = file.package().to_owned();
        for &index in if indexes.is_empty() { &[0] } else { indexes } {
            let index = usize::try_from(index).ok()?;
            let message = messages
                .iter()
                .filter(|message| self.counts(message))
                .nth(index)?;
            name = join(&name, message.name());
            messages = &message.nested_type;
        }
        Some(name)
    }

    /// Returns the message indexes of a message. This is the inverse of [`Files::message_at`].
    pub(crate) fn path_of(&self, message: &str) -> Option<Vec<i32>> {
        let file = self.own()?;
        let local = match file.package() {
            "" => message,
            package => message.strip_prefix(package)?.strip_prefix('.')?,
        };
        let mut messages = &file.message_type;
        let mut path = Vec::new();
        for name in local.split('.') {
            let mut counted = messages.iter().filter(|message| self.counts(message));
            let index = counted.position(|message| message.name() == name)?;
            path.push(i32::try_from(index).ok()?);
            messages = &messages
                .iter()
                .find(|message| message.name() == name)?
                .nested_type;
        }
        Some(path)
    }

    /// Returns the file that message indexes refer to: the main file, or its only public import if the main file
    /// defines nothing itself.
    pub(crate) fn own(&self) -> Option<&FileDescriptorProto> {
        let main = self.files.first()?;
        if main.message_type.is_empty() && main.enum_type.is_empty() && main.public_dependency.len() == 1 {
            return self.files.get(1);
        }
        Some(main)
    }

    fn counts(&self, message: &DescriptorProto) -> bool {
        !self.is_text || !is_generated_entry(message)
    }
}

/// Whether the parser generated this message for a `map<…>` field.
pub(crate) fn is_generated_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(prost_types::MessageOptions::map_entry)
}

/// Resolves a type name from within the message `scope`, searching the innermost scope first.
pub(crate) fn resolve<'s, 'f>(
    symbols: &'s Symbols<'f>,
    scope: &str,
    name: &str,
) -> Option<(&'s str, Symbol<'f>)> {
    if let Some(absolute) = name.strip_prefix('.') {
        return symbols
            .get_key_value(absolute)
            .map(|(name, symbol)| (name.as_str(), *symbol));
    }
    let mut scope = Some(scope);
    loop {
        let candidate = join(scope.unwrap_or_default(), name);
        if let Some((name, symbol)) = symbols.get_key_value(&candidate) {
            return Some((name, *symbol));
        }
        scope = match scope? {
            "" => return None,
            inner => Some(inner.rsplit_once('.').map_or("", |(outer, _)| outer)),
        };
    }
}

fn add_message<'f>(
    symbols: &mut Symbols<'f>,
    scope: &str,
    message: &'f DescriptorProto,
    file: &'f FileDescriptorProto,
) {
    let name = join(scope, message.name());
    for nested in &message.nested_type {
        add_message(symbols, &name, nested, file);
    }
    for def in &message.enum_type {
        symbols.insert(join(&name, def.name()), Symbol::Enum(def, file));
    }
    symbols.insert(name, Symbol::Message(message, file));
}

fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

/// Parses a file that is either source text or, as some serializers register it, a compiled descriptor. Also returns
/// whether it was source text.
fn parse(name: &str, text: &str) -> Result<(FileDescriptorProto, bool)> {
    if text.len() > MAX_TEXT {
        return Err(ConnectorError::data(format!(
            "the Protobuf schema {name} has {} bytes, but the limit is {MAX_TEXT}",
            text.len()
        )));
    }

    if let Some(descriptor) = descriptor(text) {
        return Ok((descriptor, false));
    }
    if !is_shallow(text) {
        return Err(ConnectorError::data(format!(
            "the Protobuf schema {name} has braces that are nested more than {MAX_NESTING} deep"
        )));
    }

    let mut descriptor = match File::from_source(name, text) {
        Ok(file) => file.file_descriptor_proto().clone(),
        Err(cause) => packages::parse_leniently(name, text).ok_or_else(|| {
            ConnectorError::data(format!("the Protobuf schema {name} cannot be read")).with_source(cause)
        })?,
    };
    descriptor.source_code_info = None;
    Ok((descriptor, true))
}

/// Decodes the text as a Base64 descriptor. Source text is never valid Base64, because it contains spaces.
fn descriptor(text: &str) -> Option<FileDescriptorProto> {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    let bytes = STANDARD.decode(text.trim()).ok()?;
    let mut file = FileDescriptorProto::decode(bytes.as_slice()).ok()?;
    field_meta::add_compiled(&mut file, &bytes);
    Some(file)
}

/// Whether the text's nesting is shallow enough for a recursive parser.
pub(crate) fn is_shallow(text: &str) -> bool {
    let mut depth = 0_usize;
    let mut rest = text.as_bytes();
    while let [byte, after @ ..] = rest {
        rest = match (byte, after) {
            (b'/', [b'/', ..]) => skip_past(after, b"\n"),
            (b'/', [b'*', after @ ..]) => skip_past(after, b"*/"),
            (b'"' | b'\'', _) => skip_quoted(after, *byte),
            (b'{' | b'[' | b'<', _) => {
                depth += 1;
                after
            }
            (b'}' | b']' | b'>', _) => {
                depth = depth.saturating_sub(1);
                after
            }
            _ => after,
        };
        if depth > MAX_NESTING {
            return false;
        }
    }
    true
}

fn skip_past<'t>(text: &'t [u8], end: &[u8]) -> &'t [u8] {
    let at = text.windows(end.len()).position(|window| window == end);
    at.map_or(&[], |at| &text[at + end.len()..])
}

fn skip_quoted(mut text: &[u8], quote: u8) -> &[u8] {
    loop {
        text = match text {
            [b'\\', _, after @ ..] => after,
            [byte, after @ ..] if *byte == quote => return after,
            [_, after @ ..] => after,
            [] => return text,
        };
    }
}
