//! The public gRPC services and the types that they use, from the descriptors of the `.proto` files.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    ServiceDescriptorProto,
};

use super::Blocks;
use crate::manual::markdown::{code, link, paragraphs, sentences, table, text};

const PACKAGE: &str = ".towpath.v1.";
/// The services that only nodes and workers call.
const INTERNAL_SERVICES: [&str; 2] = ["RaftPeers", "WorkerSessions"];
/// Each service's comment has this sentence. The page says it once.
const SAME_ERRORS: &str = " Errors are the same as for `Connectors`.";

// Field numbers in descriptor.proto, which make up the paths of comments.
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const FILE_SERVICES: i32 = 6;
const NESTED_MESSAGES: i32 = 3;
const NESTED_ENUMS: i32 = 4;
/// The fields of a message, the values of an enum and the methods of a service.
const MEMBERS: i32 = 2;

/// The location of a declaration in its file.
struct Location<'a> {
    file: &'a FileDescriptorProto,
    path: Vec<i32>,
}

impl Location<'_> {
    fn child(&self, list: i32, index: usize) -> Self {
        let path = [self.path.as_slice(), &[list, i32::try_from(index).unwrap()]].concat();
        Self {
            file: self.file,
            path,
        }
    }

    fn comment(&self) -> String {
        let source = self
            .file
            .source_code_info
            .as_ref()
            .expect("the descriptors have comments");
        let location = source
            .location
            .iter()
            .find(|location| location.path == self.path)
            .unwrap();
        format!("{}{}", location.leading_comments(), location.trailing_comments())
    }
}

/// The section of a message or enum, and the full names of the types that it refers to.
struct Section {
    markdown: String,
    uses: Vec<String>,
    fields: Vec<[String; 3]>,
}

/// Sections by full type name.
type Types = BTreeMap<String, Section>;

pub(super) fn blocks() -> Blocks {
    let (services, types) = public_api();
    let sections = types.into_values().map(|section| section.markdown);
    Blocks::from([
        ("gRPC services".to_owned(), services),
        ("gRPC types".to_owned(), sections.collect()),
    ])
}

/// Returns the table rows of each listed message, by its name.
pub(super) fn message_fields() -> BTreeMap<String, Vec<[String; 3]>> {
    let (_, types) = public_api();
    types
        .into_iter()
        .map(|(name, section)| (name.trim_start_matches(PACKAGE).to_owned(), section.fields))
        .collect()
}

/// Describes the public services, and returns the types that they use.
fn public_api() -> (String, Types) {
    let set = FileDescriptorSet::decode(towpath_wire::FILE_DESCRIPTOR_SET).unwrap();
    let (mut services, mut types) = (BTreeMap::new(), Types::new());
    let mut pending: Vec<&str> = Vec::new();
    for file in set
        .file
        .iter()
        .filter(|file| format!(".{}.", file.package()) == PACKAGE)
    {
        let root = Location {
            file,
            path: Vec::new(),
        };
        for (index, message) in file.message_type.iter().enumerate() {
            add_message(&mut types, PACKAGE, message, &root.child(FILE_MESSAGES, index));
        }
        for (index, values) in file.enum_type.iter().enumerate() {
            add_enum(&mut types, PACKAGE, values, &root.child(FILE_ENUMS, index));
        }
        for (index, service) in file.service.iter().enumerate() {
            if !INTERNAL_SERVICES.contains(&service.name()) {
                services.insert(
                    service.name(),
                    describe_service(service, &root.child(FILE_SERVICES, index)),
                );
                let methods = service.method.iter();
                pending.extend(methods.flat_map(|method| [method.input_type(), method.output_type()]));
            }
        }
    }
    let mut used = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if let Some(section) = types.get(name).filter(|_| used.insert(name.to_owned())) {
            pending.extend(section.uses.iter().map(String::as_str));
        }
    }
    types.retain(|name, _| used.contains(name));
    (services.into_values().collect(), types)
}

fn type_link(full_name: &str) -> String {
    match full_name.strip_prefix(PACKAGE) {
        Some(name) => link(name),
        None => code(full_name.trim_start_matches('.')),
    }
}

fn describe_service(service: &ServiceDescriptorProto, location: &Location<'_>) -> String {
    let methods = service.method.iter().enumerate().map(|(index, method)| {
        let message =
            |name, is_stream| format!("{}{}", if is_stream { "stream of " } else { "" }, type_link(name));
        let request = message(method.input_type(), method.client_streaming());
        let response = message(method.output_type(), method.server_streaming());
        let description = text(&location.child(MEMBERS, index).comment());
        [
            code(method.name()),
            format!("{request} → {response}"),
            description,
        ]
    });
    format!(
        "### {}\n\n{}Defined in {}.\n\n{}",
        service.name(),
        paragraphs(&location.comment()).replace(SAME_ERRORS, ""),
        code(location.file.name()),
        table(["method", "request → response", "description"], methods)
    )
}

fn heading(full_name: &str, location: &Location<'_>) -> String {
    format!(
        "### {}\n\n{}",
        full_name.trim_start_matches(PACKAGE),
        paragraphs(&location.comment())
    )
}

fn add_enum(types: &mut Types, scope: &str, values: &EnumDescriptorProto, location: &Location<'_>) {
    let name = format!("{scope}{}", values.name());
    let rows = values.value.iter().enumerate();
    let rows = rows.map(|(index, value)| {
        [
            code(value.name()),
            text(&location.child(MEMBERS, index).comment()),
        ]
    });
    let markdown = heading(&name, location) + &table(["value", "description"], rows);
    types.insert(
        name,
        Section {
            markdown,
            uses: Vec::new(),
            fields: Vec::new(),
        },
    );
}

fn add_message(types: &mut Types, scope: &str, message: &DescriptorProto, location: &Location<'_>) {
    let name = format!("{scope}{}", message.name());
    let mut uses: Vec<String> = message
        .field
        .iter()
        .map(|field| field.type_name().to_owned())
        .collect();
    for (index, nested) in message.nested_type.iter().enumerate() {
        if is_map_entry(nested) {
            uses.push(nested.field[1].type_name().to_owned());
        } else {
            add_message(
                types,
                &format!("{name}."),
                nested,
                &location.child(NESTED_MESSAGES, index),
            );
        }
    }
    for (index, values) in message.enum_type.iter().enumerate() {
        add_enum(
            types,
            &format!("{name}."),
            values,
            &location.child(NESTED_ENUMS, index),
        );
    }
    let rows = message.field.iter().enumerate().map(|(index, field)| {
        let is_deprecated = field
            .options
            .as_ref()
            .is_some_and(prost_types::FieldOptions::deprecated);
        let deprecated = is_deprecated.then(|| "Deprecated".to_owned());
        let description = deprecated
            .into_iter()
            .chain([text(&location.child(MEMBERS, index).comment())]);
        [
            code(field.name()),
            field_type(message, field),
            sentences(description),
        ]
    });
    let fields: Vec<_> = rows.collect();
    let mut markdown = heading(&name, location) + &table(["field", "type", "description"], fields.clone());
    if fields.is_empty() {
        markdown += "No fields.\n\n";
    }
    types.insert(
        name,
        Section {
            markdown,
            uses,
            fields,
        },
    );
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(prost_types::MessageOptions::map_entry)
}

fn field_type(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let plain = |field: &FieldDescriptorProto| match field.type_name() {
        "" => field
            .r#type()
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_lowercase(),
        name => type_link(name),
    };
    let mut entries = message.nested_type.iter().filter(|nested| is_map_entry(nested));
    if let Some(entry) = entries.find(|entry| field.type_name().ends_with(&format!(".{}", entry.name()))) {
        return format!(
            "map from {} to {}",
            plain(&entry.field[0]),
            plain(&entry.field[1])
        );
    }
    match field.oneof_index {
        _ if field.label() == Label::Repeated => format!("repeated {}", plain(field)),
        _ if field.proto3_optional() => format!("optional {}", plain(field)),
        Some(index) => {
            let oneof = &message.oneof_decl[usize::try_from(index).unwrap()];
            format!("{}, in oneof {}", plain(field), code(oneof.name()))
        }
        None => plain(field),
    }
}
