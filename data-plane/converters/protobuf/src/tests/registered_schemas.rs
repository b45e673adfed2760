//! Tests for writing with a registered schema that differs from the record's, as with `use.latest.version`.

use towpath_connect::data::logical;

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
    write_and_read(
        &schema,
        &value,
        &format!("syntax = \"proto3\"; message A {{ {registered} }}"),
    )
}

/// Writes a struct with the single field `a` as a message whose body is `registered`, then reads it back.
fn field_round_trip(schema: &SchemaRef, value: Value, registered: &str) -> Result<String, String> {
    let builder = SchemaBuilder::new_struct().name("A");
    let schema = builder.field("a", SchemaRef::clone(schema)).build().unwrap();
    let value = Value::Struct(Struct::of(SchemaRef::clone(&schema), vec![value]).unwrap());
    let text = format!(
        "syntax = \"proto3\"; import \"google/protobuf/wrappers.proto\"; import \"google/protobuf/timestamp.proto\"; \
         message A {{ {registered} }}"
    );
    write_and_read(&schema, &value, &text)
}

fn write_and_read(schema: &SchemaRef, value: &Value, text: &str) -> Result<String, String> {
    let known = Arc::new(Case(serde_json::json!({ "text": text })).registered());

    let settings = Settings::parse(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let mut written = Written::new(schema, &settings).unwrap();
    let path = written
        .path_in(&known)
        .map_err(|error| error.to_string())?
        .to_vec();
    let mut out = Vec::new();
    let outcome = written.write(value, &mut out, &settings);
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
fn fields_are_matched_by_name_instead_of_number() {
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
fn zero_in_an_optional_field_is_not_read_back_as_null() {
    let record = [
        ("n", Value::Int32(0)),
        ("text", "".into()),
        ("absent", Value::Null),
    ];
    let registered = "optional int32 n = 1; oneof one { string text = 2; } optional string absent = 3;";
    assert_eq!(round_trip(&record, registered).unwrap(), "Struct{text=,n=0}");
}

#[test]
fn conflicting_values_for_one_oneof_are_rejected() {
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

#[test]
fn an_integer_outside_the_registered_range_is_not_truncated() {
    let write = |number, registered| round_trip(&[("n", Value::Int64(number))], registered);
    assert_eq!(write(-7, "int32 n = 1;").unwrap(), "Struct{n=-7}");
    for (number, registered) in [
        (1 << 40, "int32 n = 1;"),
        (1 << 31, "sint32 n = 1;"),
        (-5, "uint32 n = 1;"),
    ] {
        let error = write(number, registered).unwrap_err();
        assert!(error.contains("does not fit"), "{error}");
    }
}

#[test]
fn enum_symbols_match_by_name() {
    let parameter = "io.confluent.connect.protobuf.Enum";
    let mut own = SchemaBuilder::new(Type::String)
        .name("E")
        .parameter(parameter, "E");
    for (number, symbol) in ["OPEN", "PAID", "LOST"].into_iter().enumerate() {
        own = own.parameter(format!("{parameter}.{symbol}"), number.to_string());
    }
    let registered = "E a = 1; enum E { PAID = 0; OPEN = 1; SENT = 2; }";
    for schema in [own.build().unwrap(), Schema::required(Type::String)] {
        let write = |symbol: &str| field_round_trip(&schema, Value::string(symbol), registered);
        assert_eq!(write("OPEN").unwrap(), "Struct{a=OPEN}");
        assert_eq!(write("PAID").unwrap(), "Struct{a=PAID}");
        assert!(write("LOST").unwrap_err().contains("no value of enum"));
    }
}

#[test]
fn scalar_is_wrapped_if_the_registered_field_has_a_wrapper_type() {
    let registered = "google.protobuf.Int64Value a = 1;";
    let read = field_round_trip(&Schema::optional(Type::Int32), Value::Int32(5), registered);
    assert_eq!(read.unwrap(), "Struct{a=5}");
}

#[test]
fn values_are_not_written_to_a_field_of_another_type() {
    let timestamp = logical::timestamp().build().unwrap();
    let date = logical::date().build().unwrap();
    let list = SchemaBuilder::array(Schema::required(Type::String))
        .build()
        .unwrap();
    let inner = SchemaBuilder::new_struct().name("B").build().unwrap();
    for (schema, registered) in [
        (&timestamp, "int64 a = 1;"),
        (&date, "google.protobuf.Timestamp a = 1;"),
        (&list, "string a = 1;"),
        (&inner, "string a = 1;"),
    ] {
        let error = field_round_trip(schema, Value::Null, registered).unwrap_err();
        assert!(error.contains("cannot hold"), "{registered}: {error}");
    }
    let read = field_round_trip(&timestamp, Value::Instant(0), "google.protobuf.Timestamp a = 4;");
    assert!(read.unwrap().contains("1970"));
}

#[test]
fn schema_missing_a_required_proto2_field_is_rejected() {
    let schema = SchemaBuilder::new_struct().name("A").build().unwrap();
    let text = "syntax = \"proto2\"; message A { required int32 id = 1; }";
    let error = write_and_read(&schema, &Value::Null, text).unwrap_err();
    assert!(error.contains("requires the field \"id\""), "{error}");
}

#[test]
fn primitive_value_must_match_the_type_of_the_first_registered_field() {
    let write = |body: &str| {
        let text = format!("syntax = \"proto3\"; message Key {{ {body} }}");
        write_and_read(&Schema::required(Type::Int32), &Value::Int32(5), &text)
    };
    assert_eq!(write("sint64 id = 1;").unwrap(), "Struct{id=5}");
    assert!(
        write("string name = 1; int32 id = 2;")
            .unwrap_err()
            .contains("HoistField")
    );
}

/// With `normalize.schemas`, the registry returns the record's own schema, but formatted differently.
#[test]
fn equivalent_registered_schema_produces_identical_bytes() {
    for mut case in Case::all(include_str!("../../testdata/written.jsonl")) {
        let (mut written, expected) = write(&case).unwrap();
        case.0["text"] = format!("{}\n", case.text("text")).into();
        let name = case.text("name");
        if let Err(error) = written.path_in(&Arc::new(case.registered())) {
            panic!("{name}: {error}");
        }
        let settings = Settings::parse(&case.config(), ConverterRole::Value).unwrap();
        let mut out = Vec::new();
        let outcome = written.write(&case.connect("write").value, &mut out, &settings);
        assert!(outcome.is_ok(), "{name}");
        assert_eq!(out, expected, "{name}");
    }
}
