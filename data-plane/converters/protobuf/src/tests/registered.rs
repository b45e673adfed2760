//! Tests for writing with a registered schema that differs from the record's, as with `use.latest.version`.

use super::*;

/// Writes a struct with these optional fields as a message whose body is `registered`, then reads it back.
fn round_trip(fields: &[(&str, Value)], registered: &str) -> Result<String, String> {
    let builder = fields
        .iter()
        .fold(SchemaBuilder::new_struct().name("A"), |builder, (name, value)| {
            builder.field(
                *name,
                Schema::optional(value.natural_type().unwrap_or(Type::String)),
            )
        });
    let schema = builder.build().unwrap();
    let values = fields.iter().map(|(_, value)| value.clone()).collect();
    let value = Value::Struct(Struct::of(SchemaRef::clone(&schema), values).unwrap());
    let text = format!("syntax = \"proto3\"; message A {{ {registered} }}");
    let known = Arc::new(Case(serde_json::json!({ "text": text })).registered());

    let settings = Settings::parse(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let mut written = Written::new(&schema, &settings).unwrap();
    let path = written
        .path_in(&known)
        .map_err(|error| error.to_string())?
        .to_vec();
    let mut out = Vec::new();
    let outcome = written.write(&value, &mut out, &settings);
    outcome.map_err(|error| error.into_error("A").to_string())?;

    let payload = Payload {
        message_indexes: path,
        schema: known,
        reader: None,
        bytes: out.into(),
    };
    let config = [("optional.for.nullables", "true"), ("flatten.unions", "true")];
    let read = read_payload(&payload, &config.into_iter().collect()).unwrap();
    Ok(java_text::to_string(&read.value))
}

#[test]
fn a_value_does_not_arrive_in_another_field() {
    let record = [("ID", Value::Int32(7)), ("email", "a@b".into())];
    let error = round_trip(&record, "int32 id = 1; string phone = 2;").unwrap_err();
    assert!(
        error.contains("no field \"email\"") && error.contains("\"phone\""),
        "{error}"
    );
    let read = round_trip(&record, "string email = 1; int32 id = 2;");
    assert_eq!(read.unwrap(), "Struct{email=a@b,id=7}");
    assert_eq!(round_trip(&record, "int32 id = 1;").unwrap(), "Struct{id=7}");
}

#[test]
fn a_zero_does_not_become_null() {
    let record = [
        ("n", Value::Int32(0)),
        ("text", "".into()),
        ("absent", Value::Null),
    ];
    let registered = "optional int32 n = 1; oneof one { string text = 2; } optional string absent = 3;";
    assert_eq!(round_trip(&record, registered).unwrap(), "Struct{text=,n=0}");
}

#[test]
fn fields_that_share_a_oneof_do_not_replace_each_other() {
    let write = |card: Value, cash| {
        let record = [("card", card), ("cash", Value::Int32(cash))];
        round_trip(&record, "oneof payment { string card = 1; int32 cash = 2; }")
    };
    assert_eq!(write("x".into(), 0).unwrap(), "Struct{card=x}");
    assert_eq!(write(Value::Null, 0).unwrap(), "Struct{cash=0}");
    assert!(
        write("x".into(), 5)
            .unwrap_err()
            .contains("oneof has a value too")
    );
}

#[test]
fn a_number_is_encoded_as_its_registered_type() {
    let record = [("n", Value::Int32(-3))];
    for registered in ["sint32 n = 1;", "sfixed64 n = 1;", "int64 n = 1;"] {
        assert_eq!(round_trip(&record, registered).unwrap(), "Struct{n=-3}");
    }
    let error = round_trip(&record, "string n = 1;").unwrap_err();
    assert!(error.contains("cannot hold the int32 values"), "{error}");
}
