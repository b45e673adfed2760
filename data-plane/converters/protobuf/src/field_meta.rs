//! Reads field metadata from the `(confluent.field_meta)` option in `.proto` files.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost_types::uninterpreted_option::NamePart;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption};
use protox::prost_reflect::{DescriptorPool, DynamicMessage, MapKey, MessageDescriptor};

use crate::files::is_shallow;
use crate::known;

/// The descriptor of the option's message type.
static META: LazyLock<Option<MessageDescriptor>> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_proto(known::file("confluent/meta.proto")?)
        .ok()?;
    pool.get_message_by_name("confluent.Meta")
});

/// The parameters of a field.
#[derive(Debug, Default)]
pub(crate) struct FieldMeta(Option<DynamicMessage>);

impl FieldMeta {
    pub(crate) fn from_field(field: &FieldDescriptorProto) -> Self {
        let options = field
            .options
            .iter()
            .flat_map(|options| &options.uninterpreted_option);
        let texts: Vec<String> = options.filter_map(text).collect();
        if texts.is_empty() {
            return Self::default();
        }
        let Some(meta) = META.clone() else {
            return Self::default();
        };
        let text = texts.join("\n");
        // Ignore an option that cannot be parsed.
        let meta = is_shallow(&text).then(|| DynamicMessage::parse_text_format(meta, &text));
        Self(meta.and_then(std::result::Result::ok))
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let params = self.0.as_ref()?.get_field_by_name("params")?;
        let value = params.as_map()?.get(&MapKey::String(key.to_owned()))?;
        Some(value.as_str()?.to_owned())
    }
}

/// Returns the option's value in text format. The option sets either the whole message or one field, as in
/// `(confluent.field_meta).params = {…}`.
fn text(option: &UninterpretedOption) -> Option<String> {
    let (first, rest) = option.name.split_first()?;
    let name = first.name_part.trim_start_matches('.');
    if !matches!(name, "confluent.field_meta" | "field_meta") {
        return None;
    }
    let value = option.aggregate_value.as_deref()?;
    match rest {
        [] => Some(value.to_owned()),
        [field] => Some(format!("{} {{ {value} }}", field.name_part)),
        _ => None,
    }
}

/// Extracts the option from a compiled descriptor and adds it as text, because the standard descriptor types drop
/// extensions.
pub(crate) fn add_compiled(file: &mut FileDescriptorProto, bytes: &[u8]) {
    if let Ok(meta) = CompiledFile::decode(bytes) {
        add_to_messages(&mut file.message_type, &meta.messages);
    }
}

fn add_to_messages(messages: &mut [DescriptorProto], metas: &[CompiledMessage]) {
    for (message, meta) in messages.iter_mut().zip(metas) {
        add_to_messages(&mut message.nested_type, &meta.nested);
        for (field, meta) in message.field.iter_mut().zip(&meta.fields) {
            let meta = meta.options.as_ref().and_then(|options| options.meta.as_ref());
            let params = meta.into_iter().flat_map(|meta| &meta.params);
            let options = params.map(|(key, value)| UninterpretedOption {
                name: [("confluent.field_meta", true), ("params", false)]
                    .map(|(name, is_extension)| NamePart {
                        name_part: name.to_owned(),
                        is_extension,
                    })
                    .into(),
                aggregate_value: Some(format!("key: {key:?} value: {value:?}")),
                ..UninterpretedOption::default()
            });
            let all = &mut field.options.get_or_insert_default().uninterpreted_option;
            all.extend(options);
        }
    }
}

/// The subset of `FileDescriptorProto` that is needed to reach the `field_meta` option.
#[derive(Clone, PartialEq, Message)]
struct CompiledFile {
    #[prost(message, repeated, tag = "4")]
    messages: Vec<CompiledMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct CompiledMessage {
    #[prost(message, repeated, tag = "2")]
    fields: Vec<CompiledField>,
    #[prost(message, repeated, tag = "3")]
    nested: Vec<CompiledMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct CompiledField {
    #[prost(message, optional, tag = "8")]
    options: Option<CompiledOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct CompiledOptions {
    #[prost(message, optional, tag = "1088")]
    meta: Option<CompiledMeta>,
}

#[derive(Clone, PartialEq, Message)]
struct CompiledMeta {
    #[prost(btree_map = "string, string", tag = "2")]
    params: BTreeMap<String, String>,
}
