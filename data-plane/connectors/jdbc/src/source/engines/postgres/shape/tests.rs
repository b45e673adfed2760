//! Tests which types are decoded directly and which are cast to text.

use super::*;

fn column(name: &str, kind: &Type) -> Described {
    Described {
        name: name.to_owned(),
        type_id: kind.oid(),
        type_name: kind.name().to_owned(),
        is_array: matches!(kind.kind(), TypeKind::Array(_)),
        modifier: -1,
        not_null: false,
        dimensions: 0,
    }
}

#[test]
fn numeric_type_modifier_decodes_to_precision_and_scale() {
    let fixed = |precision, scale| Digits::Fixed { precision, scale };
    assert_eq!(digits(-1), Digits::Any);
    assert_eq!(digits(((10 << 16) | 2) + 4), fixed(10, 2));
    assert_eq!(digits((38 << 16) + 4), fixed(38, 0));
    assert_eq!(digits(((5 << 16) | (-2 & 0x7ff)) + 4), fixed(5, -2));
}

#[test]
fn bit_column_type_depends_on_its_length() {
    assert_eq!(bits(1).0, SqlType::Boolean);
    assert_eq!(bits(8).0, SqlType::Bit);
    assert_eq!(bits(9).0, SqlType::Binary);
}

#[test]
fn columns_are_cast_only_if_their_type_cannot_be_decoded() {
    let plain = [column("id", &Type::INT4), column("tags", &Type::TEXT_ARRAY)];
    let shape = Shape::new(plain.to_vec());
    assert_eq!(shape.statement("SELECT * FROM t"), "SELECT * FROM t");
    assert_eq!(shape.columns[1].dimensions, 1);

    let mut mood = column("moods", &Type::TEXT_ARRAY);
    mood.type_id = 16_500;
    let odd = [
        column("id", &Type::INT4),
        column("ip", &Type::INET),
        mood,
        // The number of digits follows from the server's `lc_monetary`.
        column("price", &Type::MONEY),
    ];
    let shape = Shape::new(odd.to_vec());
    assert_eq!(
        shape.statement("SELECT * FROM t -- all"),
        "SELECT c0, textin(inet_out(c1)), c2::text[], c3::numeric FROM (SELECT * FROM t -- all\n) AS cast_rows(c0, c1, c2, c3)"
    );
    assert_eq!(shape.columns[3].sql_type, SqlType::Double);
}

#[test]
fn timestamp_columns_are_compared_as_their_widest_type() {
    let columns = [
        column("day", &Type::DATE),
        column("created", &Type::TIMESTAMP),
        column("updated", &Type::TIMESTAMPTZ),
        column("note", &Type::TEXT),
    ];
    let shape = Shape::new(columns.to_vec());
    let kind = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        shape.moment_type(&names)
    };
    assert_eq!(kind(&["day"]).unwrap(), Type::DATE);
    assert_eq!(kind(&["created", "day"]).unwrap(), Type::TIMESTAMP);
    assert_eq!(kind(&["Updated", "created"]).unwrap(), Type::TIMESTAMPTZ);
    let error = kind(&["note"]).unwrap_err().to_string();
    assert!(error.contains("\"note\" is of type `text`"), "{error}");
}
