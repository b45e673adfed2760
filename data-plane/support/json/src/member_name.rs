//! Writes the names of a struct's fields. Each schema caches them, because they can be most of a record's JSON.

use towpath_connect::data::Field;

use crate::scan::{Ends, is_one_run};
use crate::text::Text;

/// The text `,"name":`, padded, with its length in the last byte. The length is 0 if the name is too long or needs
/// escaping.
pub(crate) type Prepared = [u8; 32];

pub(crate) fn prepare(field: &Field) -> Prepared {
    let mut prepared = Prepared::default();
    let text = format!("{}\"{}\":", if field.index == 0 { "" } else { "," }, field.name);
    if let [room @ .., length] = &mut prepared[..]
        && let Some(start) = room.get_mut(..text.len())
        && is_one_run(field.name.as_bytes(), Ends::ForJackson)
    {
        start.copy_from_slice(text.as_bytes());
        *length = u8::try_from(text.len()).unwrap_or_default();
    }
    prepared
}

/// Appends a prepared name, with its comma unless it is the first. Returns false if it could not be prepared.
#[inline(always)]
pub(crate) fn append(out: &mut Text, prepared: &Prepared) -> bool {
    let (bytes, [.., length]) = (out.as_mut(), *prepared);
    let end = bytes.len() + usize::from(length);
    bytes.extend_from_slice(prepared);
    bytes.truncate(end);
    length > 0
}

#[cfg(test)]
mod tests {
    use towpath_connect::{Schema, SchemaBuilder, Struct, Type, Value};

    use crate::{Format, Text};

    #[test]
    fn member_names_and_strings_of_every_length_match_serde_json() {
        for tail in ["", "\"", "\n", "ü"] {
            let names: Vec<String> = (1..40)
                .map(|length| "abcdefg".chars().cycle().take(length).collect::<String>() + tail)
                .collect();
            let add = |schema: SchemaBuilder, name: &String| {
                schema.field(name.as_str(), Schema::required(Type::String))
            };
            let schema = names
                .iter()
                .fold(SchemaBuilder::new_struct(), add)
                .build()
                .unwrap();
            let values = names.iter().map(|name| Value::from(name.as_str())).collect();
            let value = Value::Struct(Struct::of(schema.clone(), values).unwrap());
            let mut out = Text::default();
            Format::LENIENT.write(&mut out, Some(&schema), &value).unwrap();
            let member = |name: &String| format!("{0}:{0}", serde_json::Value::from(name.as_str()));
            let members: Vec<String> = names.iter().map(member).collect();
            assert_eq!(
                str::from_utf8(out.as_bytes()).unwrap(),
                format!("{{{}}}", members.join(","))
            );
        }
    }
}
