//! Pins the bytes that released leaders, workers and plugins read and write.

use super::*;

const FROM_POSTGRES: &str = concat!(
    r#"{"script":"GRANT SELECT ON t TO \u0000;","target":{"#,
    r#""copy.check.tables":"[[\"public\",\"\\u0024{t}\"]]","#,
    r#""copy.check.definitions":"opaque","#,
    r#""copy.check.extensions":"citext,ltree","#,
    r#""copy.check.dependencies":"{\"extensions\":[\"pg_trgm\"],\"collations\":[\"public.\\u0024a\"]}","#,
    r#""copy.check.collation":"C"},"fingerprint":7,"is_slot_idle":true}"#,
);
const FROM_MYSQL: &str = r#"{"script":"","target":{"copy.check.definitions":"opaque"},"fingerprint":7}"#;

fn postgres() -> SourcePreparation {
    SourcePreparation {
        script: SetupScript::from_parts(vec!["GRANT SELECT ON t TO ".into(), ";".into()]),
        schema: SourceSchema {
            definitions: Some("opaque".into()),
            postgres: Some(PostgresSchema {
                tables: vec![("public".into(), "${t}".into())],
                type_extensions: vec!["citext".into(), "ltree".into()],
                index_extensions: vec!["pg_trgm".into()],
                collations: vec!["public.$a".into()],
                default_collation: "C".into(),
            }),
        },
        fingerprint: Some(7),
        is_slot_idle: true,
        ..SourcePreparation::default()
    }
}

#[test]
fn preparation_keeps_its_released_bytes() {
    let mysql = SourcePreparation {
        schema: SourceSchema {
            definitions: Some("opaque".into()),
            postgres: None,
        },
        fingerprint: Some(7),
        ..SourcePreparation::default()
    };

    for (preparation, text) in [(postgres(), FROM_POSTGRES), (mysql, FROM_MYSQL)] {
        assert_eq!(encode_preparation(&preparation), text);
        assert_eq!(decode_preparation(text), Some(preparation));
    }
}

#[test]
fn preparation_without_fingerprint_and_dependencies_is_read() {
    let text = r#"{"script":"","target":{"copy.check.tables":"[]","copy.check.extensions":""}}"#;
    let mut expected = SourcePreparation::default();
    expected.schema.postgres = Some(PostgresSchema::default());

    assert_eq!(decode_preparation(text), Some(expected));
    assert_eq!(decode_preparation("true"), None);
}

#[test]
fn check_keeps_its_released_settings() {
    let check = TargetCheck {
        schema: postgres().schema,
        adoptable_source: Some(7),
        accepts_own_tables: true,
        target_names: vec!["a".into(), "b".into()],
    };
    let settings = [
        ("copy.check.tables", r#"[["public","\u0024{t}"]]"#),
        ("copy.check.definitions", "opaque"),
        ("copy.check.extensions", "citext,ltree"),
        (
            "copy.check.dependencies",
            r#"{"extensions":["pg_trgm"],"collations":["public.\u0024a"]}"#,
        ),
        ("copy.check.collation", "C"),
        ("copy.check.targets", "a,b"),
        ("copy.check.existing", "true"),
        ("copy.check.fingerprint", "7"),
    ];

    let expected = settings.map(|(key, value)| (key, value.to_owned()));
    assert_eq!(encode_check(&check), expected);

    let settings = BTreeMap::from(settings);
    assert_eq!(decode_check(|key| settings.get(key).copied()), check);
}

#[test]
fn malformed_dependencies_are_an_error() {
    for text in ["pg_trgm", r#"{"extensions":"pg_trgm"}"#] {
        assert!(check_dependencies(Some(text)).unwrap_err().contains(DEPENDENCIES));
    }
    for text in [None, Some(r#"{"extensions":["pg_trgm"]}"#)] {
        assert_eq!(check_dependencies(text), Ok(()));
    }
}

#[test]
fn empty_check_has_no_settings() {
    assert!(encode_check(&TargetCheck::default()).is_empty());
    assert_eq!(decode_check(|_| None), TargetCheck::default());
}
