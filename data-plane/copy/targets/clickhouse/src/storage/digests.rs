//! The *digests* of a storage: expressions with a Bloom filter index, by which [`crate::lookup`] finds rows.

use towpath_copy::messages::Reference;
use towpath_copy::sink::BUCKET_CHARS;

use super::{Field, Storage};
use crate::sql::list;
use crate::values::Scalar;

pub(crate) fn row_digest(storage: &Storage) -> String {
    digest(storage.fields.iter().map(Field::quoted))
}

pub(crate) fn key_digest(storage: &Storage) -> String {
    digest(storage.fields_of(&storage.key).into_iter().map(Field::quoted))
}

pub(crate) fn reference_digest(storage: &Storage, reference: &Reference) -> String {
    let fields = storage.fields_of(&reference.columns);
    digest(fields.iter().enumerate().map(|(index, field)| {
        let name = field.quoted();
        if !reference.is_folded(index) || field.data_type.scalar != Scalar::Text {
            return name;
        }
        // This expression gives the same result for a text and for its `towpath_copy::sink::bucket`.
        format!("if(match({name}, '^[ -~]*$'), lower(trimRight(substring({name}, 1, {BUCKET_CHARS}))), '')")
    }))
}

fn digest(values: impl Iterator<Item = String>) -> String {
    format!(
        "cityHash64({})",
        list(values.map(|value| format!("ifNull(cityHash64({value}), 0)")))
    )
}
