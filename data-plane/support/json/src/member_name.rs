//! Writes the names of a struct's fields. Each schema caches the encoded names, because names can make up most of a
//! record's JSON.

use towpath_connect::data::Field;
use towpath_connect::data::schema::JsonField;

use crate::scalar::plain_type;
use crate::scan::{Ends, is_one_run};
use crate::text::Text;

pub(crate) fn prepare(field: &Field) -> JsonField {
    let mut prepared = JsonField {
        name: Default::default(),
        name_length: 0,
        plain: plain_type(&field.schema),
        keeps_null: field.schema.is_optional() && field.schema.default_value().is_none(),
    };
    let text = format!("{}\"{}\":", if field.index == 0 { "" } else { "," }, field.name);
    if let Some(start) = prepared.name.get_mut(..text.len())
        && is_one_run(field.name.as_bytes(), Ends::ForJackson)
    {
        start.copy_from_slice(text.as_bytes());
        prepared.name_length = u8::try_from(text.len()).unwrap_or_default();
    }
    prepared
}

/// Appends a prepared field name, which includes a leading comma unless it is the first field. Returns false if the
/// name could not be prepared.
#[inline(always)]
pub(crate) fn append(out: &mut Text, prepared: &JsonField) -> bool {
    out.push_start(&prepared.name, prepared.name_length.into());
    prepared.name_length > 0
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
