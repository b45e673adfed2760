//! Parses `.proto` files whose package name has a hyphen or a leading digit, such as `shop-db.public.orders`.
//! Confluent's converter registers such files, but the protox parser rejects them. The names are therefore escaped
//! before parsing and restored afterwards.

use prost_types::{DescriptorProto, FileDescriptorProto};
use protox::file::File;

use super::{skip_past, skip_quoted};
use crate::names::{is_identifier, unqualified};

const HYPHEN: &str = "__TOWPATH_HYPHEN__";
/// The marker that is inserted before a leading digit.
const DIGIT: &str = "__TOWPATH_DIGIT__";

/// Parses the file with escaped names. Returns `None` if it has other errors.
pub(super) fn parse_leniently(name: &str, text: &str) -> Option<FileDescriptorProto> {
    let mut file = File::from_source(name, &escape(text)?)
        .ok()?
        .file_descriptor_proto()
        .clone();
    restore(&mut file.package);
    file.message_type.iter_mut().for_each(restore_types);
    Some(file)
}

/// Escapes the package and qualified type names. Comments and strings stay as they are.
fn escape(text: &str) -> Option<String> {
    let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_.-".contains(*byte);
    let mut out = Vec::with_capacity(text.len());
    let mut previous_word = "";
    let mut rest = text.as_bytes();
    while let [byte, after @ ..] = rest {
        let (word, after_word) = rest.split_at(rest.iter().take_while(is_in_word).count());
        if word.is_empty() {
            let next = match (byte, after) {
                (b'/', [b'/', ..]) => skip_past(after, b"\n"),
                (b'/', [b'*', after @ ..]) => skip_past(after, b"*/"),
                (b'"' | b'\'', _) => skip_quoted(after, *byte),
                _ => after,
            };
            // `package` followed by `=` is a field name, not the keyword.
            if *byte == b'=' {
                previous_word = "";
            }
            out.extend_from_slice(&rest[..rest.len() - next.len()]);
            rest = next;
            continue;
        }

        let word = std::str::from_utf8(word).ok()?;
        let is_type = word.contains('.') && is_identifier(unqualified(word)) && word.parse::<f64>().is_err();
        if is_type || previous_word == "package" {
            out.extend(escape_name(word).bytes());
        } else {
            out.extend(word.bytes());
        }
        previous_word = word;
        rest = after_word;
    }
    String::from_utf8(out).ok()
}

fn escape_name(name: &str) -> String {
    let escape_part = |part: &str| {
        let prefix = if part.starts_with(|c: char| c.is_ascii_digit()) {
            DIGIT
        } else {
            ""
        };
        format!("{prefix}{}", part.replace('-', HYPHEN))
    };
    name.split('.').map(escape_part).collect::<Vec<_>>().join(".")
}

fn restore(name: &mut Option<String>) {
    if let Some(name) = name {
        *name = name.replace(HYPHEN, "-").replace(DIGIT, "");
    }
}

fn restore_types(message: &mut DescriptorProto) {
    for field in &mut message.field {
        restore(&mut field.type_name);
    }
    message.nested_type.iter_mut().for_each(restore_types);
}
