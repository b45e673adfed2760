//! Tests for which type names are written unchanged.

use towpath_connect::{ConfigMap, Schema, SchemaBuilder, Type};

use crate::Container;

/// Returns the header of a container file, which contains the schema text.
fn header(name: &str) -> towpath_connect::Result<String> {
    let builder = SchemaBuilder::new_struct().name(name);
    let schema = builder.field("id", Schema::required(Type::Int32)).build()?;
    let mut out = Vec::new();
    Container::new(Some(&schema), &ConfigMap::new())?.header("null", &[0; 16], &mut out);
    Ok(String::from_utf8_lossy(&out).into_owned())
}

#[test]
fn namespace_with_invalid_characters_is_written_unchanged() {
    for namespace in ["shop-db.public.order-items", "1shop.orders", "shop.V$SESSION"] {
        let text = header(&format!("{namespace}.Value")).unwrap();
        let expected = format!(r#""name":"Value","namespace":"{namespace}""#);
        assert!(text.contains(&expected), "{text}");
    }
}

#[test]
fn invalid_simple_name_is_rejected() {
    for name in ["shop.order-items", "shop.1st", "shop..Value"] {
        assert!(header(name).is_err(), "{name}");
    }
}
