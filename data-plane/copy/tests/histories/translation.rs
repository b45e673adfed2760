//! Translates definitions and values for a target that has the limits of several real ones.

mod machine;
mod rules;
mod values;

use std::sync::Arc;

use towpath_connect::ConfigMap;
use towpath_copy::messages::{Column, Index, IndexPart, Name, Problem, Table, Type, TypeKind};
use towpath_copy::translation::{Dialect, Limits, Translator, Verbatim, encode_definitions};

const ENGINE: &str = "other";

#[derive(Debug)]
struct Strict;

impl Dialect for Strict {
    fn is_native(&self, _: &str) -> bool {
        false
    }

    fn limits(&self) -> Limits {
        Limits {
            holds_nul: false,
            json_depth: 4,
            has_exact_json_numbers: false,
            ..Limits::NONE
        }
    }

    fn trims_padding(&self) -> bool {
        true
    }

    fn default_rules(&self) -> &'static str {
        "tinyint(1)=boolean"
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        Ok(Name::new(
            self.column_identity(schema.unwrap_or("main"))?,
            self.column_identity(name)?,
        ))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        if name.len() > 63 || name.starts_with('_') {
            return Err("is not allowed".to_owned());
        }
        Ok(name.to_lowercase())
    }

    fn adapt(&self, table: &mut Table, _: &str) -> Result<Vec<String>, Problem> {
        for own in table.columns.iter_mut().flat_map(|column| &mut column.r#type) {
            if own.kind() == TypeKind::Decimal && own.modifiers.is_empty() {
                own.modifiers = vec!["5".to_owned(), "2".to_owned()];
            }
        }
        Ok(Vec::new())
    }
}

fn translator(rules: &str) -> Translator {
    Translator::new(Arc::new(Strict), rules.parse().unwrap(), Some("shop".to_owned()))
}

/// Takes a type such as `int[]` or `numeric:5:2`.
fn declared(spelling: &str) -> Type {
    let mut parts = spelling.trim_end_matches("[]").split(':');
    let name = parts.next().unwrap();
    let kind = match name {
        "int" | "int unsigned" | "tinyint" => TypeKind::Int32,
        "numeric" => TypeKind::Decimal,
        "bpchar" | "varchar" => TypeKind::Text,
        "blob" | "varbinary" => TypeKind::Binary,
        _ => TypeKind::from_str_name(&format!("TYPE_KIND_{}", name.to_uppercase())).unwrap_or_default(),
    };
    Type {
        kind: kind.into(),
        name: Some(Name::new("", name)),
        modifiers: parts.map(str::to_owned).collect(),
        is_array: spelling.ends_with("[]"),
        ..Type::default()
    }
}

/// A keyless table, whose column IDs count from 1.
fn table(name: &str, columns: &[(&str, &str)]) -> Table {
    let columns = (1..).zip(columns).map(|(id, (name, spelling))| Column {
        id,
        name: (*name).to_owned(),
        r#type: Some(declared(spelling)),
        ..Column::default()
    });
    Table {
        id: 1,
        name: Some(Name::new("shop", name)),
        columns: columns.collect(),
        ..Table::default()
    }
}

/// The rules that a message advises, as a shell would read them.
fn advised(message: &str) -> String {
    let (_, rest) = message.split_once("`--cast '").unwrap();
    rest.rsplit_once("'` to").unwrap().0.replace(r"'\''", "'")
}

#[test]
fn checks_advise_rules_that_resolve_every_bad_name() {
    let long = "é".repeat(40);
    let mut reserved = table("t", &[]);
    reserved.name = Some(Name::new("_system", "t"));
    let tables = [
        table(
            "a",
            &[
                ("_id", "int"),
                ("Mail", "text"),
                ("mail", "text"),
                (&long, "text"),
            ],
        ),
        table("Users", &[("${a:b}", "int")]),
        table("users", &[]),
        table(&long, &[]),
        reserved,
    ];
    let (definitions, mut config) = (encode_definitions(ENGINE, &tables), ConfigMap::default());
    assert!(!definitions.contains("${"));
    config.insert("copy.check.definitions", definitions);
    let warnings = translator("").check(&config).warnings;
    assert_eq!(
        Vec::from_iter(warnings.iter().map(|warning| &warning.key)),
        ["copy.ordered"; 4]
    );

    let rules = Vec::from_iter(warnings.iter().map(|warning| advised(&warning.message))).join(",");
    let checked = translator(&format!("{rules},a.typo=text")).check(&config);
    let messages = Vec::from_iter(checked.warnings.iter().map(|warning| &warning.message));
    assert_eq!(
        messages,
        ["cast rule `a.typo=text` matches nothing that is copied"]
    );
    assert_eq!(checked.tables.len(), tables.len());
    assert_eq!(checked.tables[1].name, Some(Name::new("main", "users")));
}

#[test]
fn expressions_are_kept_only_where_the_target_can_compute_them() {
    let mut source = table("t", &[("price", "int"), ("note", "text"), ("twice", "int")]);
    source.columns[2].expression = "price * 2".to_owned();
    for (name, column, expression) in [
        ("plain", 1, ""),
        ("lowered", 0, "lower(note)"),
        ("generated", 3, ""),
    ] {
        source.indexes.push(Index {
            name: name.to_owned(),
            method: "btree".to_owned(),
            parts: vec![IndexPart {
                column,
                expression: expression.to_owned(),
                ..IndexPart::default()
            }],
            ..Index::default()
        });
    }
    let native = |rules: &str| Translator::new(Arc::new(Verbatim), rules.parse().unwrap(), None);
    assert_eq!(native("").translate(ENGINE, &source), (source.clone(), None));
    for (translator, expected, notes) in [
        (
            native("t.note=rename:remark"),
            "price remark twice plain generated",
            0,
        ),
        (native("t.price=text"), "price note plain lowered", 1),
        (translator(""), "price note plain", 1),
    ] {
        let (target, translation) = translator.translate(ENGINE, &source);
        let columns = target.columns.into_iter().map(|column| column.name);
        let names = Vec::from_iter(columns.chain(target.indexes.into_iter().map(|index| index.name)));
        assert_eq!(
            (names.join(" ").as_str(), translation.unwrap().notes.len()),
            (expected, notes)
        );
    }
}
