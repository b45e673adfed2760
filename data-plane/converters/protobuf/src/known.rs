//! Built-in `.proto` files that any schema can import without registering them.

use prost_types::FileDescriptorProto;
use protox::file::{File, FileResolver, GoogleFileResolver};

const GOOGLE_TYPE: &str = include_str!("known/google_type.proto");
const CONFLUENT_TYPE: &str = include_str!("known/confluent_type.proto");
pub(crate) const CONFLUENT_META: &str = include_str!("known/confluent_meta.proto");

/// Returns the canonical path of an import, because several paths map to the same built-in file.
pub(crate) fn main_name(name: &str) -> &str {
    match name {
        _ if name.starts_with("google/type/") => "google/type/date.proto",
        _ if name.starts_with("confluent/type") => "confluent/type/decimal.proto",
        name => name,
    }
}

/// Returns the built-in file with this path, if there is one.
pub(crate) fn file(name: &str) -> Option<FileDescriptorProto> {
    let text = match name {
        "confluent/meta.proto" => CONFLUENT_META,
        _ if name.starts_with("google/type/") => GOOGLE_TYPE,
        // Serializers in other languages import from `confluent/types`.
        _ if name.starts_with("confluent/type") => CONFLUENT_TYPE,
        _ => {
            let file = GoogleFileResolver::new().open_file(name).ok()?;
            return Some(file.file_descriptor_proto().clone());
        }
    };
    let file = File::from_source(name, text).ok()?;
    Some(file.file_descriptor_proto().clone())
}
