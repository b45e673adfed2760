//! Describes one column: its schema, its converter, and the metadata of its source type.

use towpath_cdc::Column;
use towpath_cdc::modes::DecimalMode;
use towpath_connect::{Result, SchemaBuilder};

use crate::mapping::Kind;
use crate::queries::Attribute;
use crate::size::{NO_MODIFIER, Size};
use crate::types::{Class, PgType};
use crate::{Converter, TypeOptions, UnknownTypes, defaults, lossless, schemas};

/// Where rows come from. Debezium describes some columns differently in each case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Snapshot,
    Stream,
}

/// Describes a column. `declared` is the type as DDL spells it, if the field's schema should include that.
pub(crate) fn describe(
    attribute: &Attribute,
    pg_type: &PgType,
    declared: Option<String>,
    origin: Origin,
    options: &TypeOptions,
) -> Result<(Column, Converter)> {
    let root = pg_type.root();
    let size = Size::new(pg_type, attribute.modifier);
    let mut converter = Converter::unmapped();
    let mut schema = None;
    let is_lossless = options.modes.keeps_lossy_as_text;
    let origin = if is_lossless { Origin::Snapshot } else { origin };

    let kind = match Kind::new(root, size, options) {
        _ if is_lossless => Some(lossless::kind(pg_type, size, attribute.dimensions, options)),
        Some(Kind::Money(DecimalMode::String, _)) if origin == Origin::Snapshot && !options.is_since_3(6) => {
            Some(Kind::DoubleText)
        }
        None if options.unknown_types == UnknownTypes::Text => Some(Kind::Literal),
        kind => kind,
    };

    if let Some(kind) = kind {
        let mut field = schemas::builder(&kind, options)?;
        // Make the field optional if its type has no zero value to replace NULL. Even a required column can be NULL in
        // an old row, or in a change that was logged before `SET NOT NULL`.
        let keeps_null = (is_lossless || kind == Kind::Literal)
            && attribute.key_position.is_none()
            && lossless::lacks_zero(&kind, pg_type);
        let is_required = attribute.is_required && !keeps_null;
        if !is_required {
            field = field.optional();
        }
        if let Some(declared) = declared {
            field = field.parameter(lossless::DECLARED_TYPE, declared);
        }
        let mut field = field.build()?;

        let expression = attribute.default.as_deref();
        if let Some(default) =
            expression.and_then(|text| defaults::parse(text, pg_type, &kind, &field, options))
        {
            field = SchemaBuilder::like(&field).default_value(default).build()?;
        }
        schema = Some(field.clone());
        converter = Converter::new(kind, field, is_required, options);
    }

    let (length, scale) = reported_size(attribute, pg_type, origin, options);
    let column = Column {
        name: attribute.name.clone(),
        schema,
        type_name: type_name(attribute, pg_type, origin, options),
        length,
        scale,
        comment: None,
        is_character: matches!(root.class, Class::Enum(_))
            || matches!(root.base_name(), "bpchar" | "char" | "name" | "text" | "varchar"),
    };
    Ok((column, converter))
}

fn reported_size(
    attribute: &Attribute,
    pg_type: &PgType,
    origin: Origin,
    options: &TypeOptions,
) -> (Option<i32>, Option<i32>) {
    let size = Size::new(pg_type, attribute.modifier);
    let (length, scale) = match pg_type.base_name() {
        "numeric" if attribute.modifier == NO_MODIFIER && origin == Origin::Snapshot => (0, None),
        "vector" | "halfvec" | "sparsevec" if options.is_since_3(7) => (attribute.modifier, Some(0)),
        _ => (size.length, Some(size.scale)),
    };
    ((length != NO_MODIFIER).then_some(length), scale)
}

fn type_name(attribute: &Attribute, pg_type: &PgType, origin: Origin, options: &TypeOptions) -> String {
    let is_modern = options.is_since_3(7);
    if origin == Origin::Stream && !is_modern {
        return pg_type.name.clone();
    }
    let is_serial = attribute
        .default
        .as_ref()
        .is_some_and(|text| text.contains("nextval("));
    match (pg_type.base_name(), &pg_type.hidden_in) {
        ("int2", _) if is_serial => "smallserial".to_owned(),
        ("int4", _) if is_serial => "serial".to_owned(),
        ("int8", _) if is_serial => "bigserial".to_owned(),
        (_, Some(namespace)) if !is_modern => format!("\"{namespace}\".\"{}\"", pg_type.name),
        _ => pg_type.name.clone(),
    }
}
