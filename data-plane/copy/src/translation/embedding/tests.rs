//! Parses and resolves rules without a target.

use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::rules::{JoinClause, Literal, On, Test};
use super::*;
use crate::messages::{ForeignKey, Reaction, Reference, Type, TypeKind};
use crate::translation::{Dialect, Limits, Verbatim, encode_definitions};

const PIECES: [&str; 20] = [
    "a", "B", "é", "1", "_", "on", " ", ".", ",", ":", ";", "(", ")", "=", "\"", "`", "'", "and", "true", "-",
];

#[derive(Debug)]
struct Documents(EmbedRules, Option<TableList>);

impl Dialect for Documents {
    fn is_native(&self, _: &str) -> bool {
        false
    }

    fn limits(&self) -> Limits {
        Limits::NONE
    }

    fn embed_rules(&self) -> Option<&EmbedRules> {
        Some(&self.0)
    }

    fn searchable_tables(&self) -> Option<&TableList> {
        self.1.as_ref()
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        Verbatim.table_name(schema, name)
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        Ok(name.replace('.', "_"))
    }

    fn adapt(&self, _: &mut Table, _: &str) -> Result<Vec<String>, Problem> {
        Ok(Vec::new())
    }
}

/// Writes random rules to `text`, and returns what they mean.
struct Generator {
    random: SmallRng,
    text: String,
}

impl Generator {
    fn name(&mut self, after: &str) -> String {
        let count = self.random.random_range(1..4);
        let name: String = PIECES.sample(&mut self.random, count).copied().collect();
        self.text += after;
        self.text += ["", " ", "\n"].choose(&mut self.random).unwrap();
        let is_literal = ["1", "true"].contains(&name.as_str());
        if name.chars().all(char::is_alphanumeric) && !is_literal {
            self.text += &name;
        } else {
            self.text += &format!("\"{}\"", name.replace('"', "\"\""));
        }
        name
    }

    fn table(&mut self, after: &str) -> Name {
        let first = self.name(after);
        if self.random.random() {
            Name::new(first, self.name("."))
        } else {
            Name::new("", first)
        }
    }

    fn literal(&mut self) -> Literal {
        let (text, literal) = match self.random.random_range(0..3) {
            0 => {
                let count = self.random.random_range(0..4);
                let text: String = PIECES.sample(&mut self.random, count).copied().collect();
                (format!("'{}'", text.replace('\'', "''")), Literal::Text(text))
            }
            1 => {
                let number: i64 = self.random.random();
                (number.to_string(), Literal::Integer(number.into()))
            }
            _ => {
                let value: bool = self.random.random();
                (value.to_string(), Literal::Boolean(value))
            }
        };
        self.text += &format!("={text}");
        literal
    }

    fn comparison(&mut self, after: &str, clause: &mut JoinClause) {
        if self.random.random() {
            let outer = self.name(after);
            let own = self.name("=");
            return clause.on.push(On { outer, own });
        }
        let Name { schema, name } = self.table(after);
        clause.tests.push(Test {
            table: (!schema.is_empty()).then_some(schema),
            column: name,
            value: self.literal(),
        });
    }

    fn rule(&mut self, after: &str) -> Rule {
        let mut rule = Rule {
            root: self.table(after),
            field: self.name("."),
            joins: Vec::new(),
            columns: Vec::new(),
        };
        let last = self.random.random_range(0..3);
        for at in 0..=last {
            let table = self.table(if at == 0 { ":" } else { "," });
            if at == last {
                let separators = &["(", ",", ","][..self.random.random_range(1..=3)];
                rule.columns = separators.iter().map(|after| self.name(after)).collect();
                self.text += ")";
            }
            let mut clause = JoinClause {
                table,
                on: Vec::new(),
                tests: Vec::new(),
            };
            for keyword in &[" oN ", " AND ", " and "][..self.random.random_range(0..=3)] {
                self.comparison(keyword, &mut clause);
            }
            rule.joins.push(clause);
        }
        rule
    }
}

/// The first column is the key. `COLUMN>PARENT` is a foreign key, and `name` is case-insensitive text.
fn table(schema: &str, name: &str, columns: &str) -> Table {
    let mut table = Table {
        name: Some(Name::new(schema, name)),
        key: vec![1],
        ..Table::default()
    };

    for (id, column) in (1..).zip(columns.split(' ')) {
        let (name, parent) = column.split_once('>').unwrap_or((column, ""));
        let kind = if name == "name" {
            TypeKind::Text
        } else {
            TypeKind::Int32
        };
        table.columns.push(Column {
            id,
            name: name.to_owned(),
            r#type: Some(Type {
                kind: kind.into(),
                ..Type::default()
            }),
            collation: (name == "name").then(|| Name::new("", "utf8mb4_general_ci")),
            ..Column::default()
        });
        table
            .foreign_keys
            .extend((!parent.is_empty()).then(|| ForeignKey {
                column: id,
                parent: Some(Name::new(schema, parent)),
                parent_column: "id".to_owned(),
                ..ForeignKey::default()
            }));
    }
    table
}

/// A table whose second and third columns refer to the `site` and `id` of a parent.
fn with_composite_key(name: &str, columns: &str, parent: &str) -> Table {
    let mut table = table("blog", name, columns);
    let pairs = vec![(2, "site".to_owned()), (3, "id".to_owned())];
    table
        .foreign_keys
        .push(ForeignKey::new(Some(Name::new("blog", parent)), pairs));
    table
}

/// Resolves the rules as validation does.
fn resolve(rules: &str) -> Embeddings {
    let tables = [
        table("blog", "posts", "id author>users editor>users parent>posts name"),
        table("blog", "users", "id name"),
        table("blog", "links", "id post>posts tag>tags"),
        table("blog", "tags", "id name"),
        table("shop", "tags", "id"),
        Table {
            key: vec![1, 2],
            ..table("blog", "owners", "site id name")
        },
        with_composite_key("pages", "id site owner", "owners"),
        table("blog", "teams", "id site"),
        with_composite_key("members", "id site team", "teams"),
    ];
    let definitions = encode_definitions("mysql", &tables);
    let config = [(crate::keys::CHECK_DEFINITIONS, definitions.as_str())]
        .into_iter()
        .collect();
    let translator =
        Translator::from_config(Arc::new(Documents(rules.parse().unwrap(), None)), &config).unwrap();
    translator.embeddings("mysql", translator.check(&config).definitions.iter())
}

#[test]
fn random_rules_are_parsed_exactly_and_damaged_ones_never_panic() {
    for seed in 0..2000 {
        let mut generator = Generator {
            random: SmallRng::seed_from_u64(seed),
            text: String::new(),
        };
        let rules = vec![generator.rule(""), generator.rule(";")];
        let Generator { mut random, mut text } = generator;
        assert_eq!(text.parse::<EmbedRules>().unwrap().0, rules, "{text}");

        let mut ends = [0; 2].map(|_| text.floor_char_boundary(random.random_range(0..=text.len())));
        ends.sort_unstable();
        text.replace_range(ends[0]..ends[1], PIECES.choose(&mut random).unwrap());
        for rule in text.parse::<EmbedRules>().unwrap_or_default().0 {
            assert!(
                (1..=3).contains(&rule.joins.len()) && !rule.columns.is_empty(),
                "{text}"
            );
        }
    }
}

#[test]
fn unsupported_syntax_is_refused_with_the_supported_form() {
    let long = "b(c); a.f: ".repeat(10_000) + "b(c)";
    for joins in [
        "",
        "b",
        "b()",
        "b(*)",
        "b(count(c))",
        "b(c), d(e)",
        "b, c, d, e(f)",
        "b(c) ON a.x=b.y",
        "b(c) ON x=y OR v=w",
        "b(c) ON x=y AND",
        "b(c) ON 'x'=y",
        "b(c) ON x=1.5",
        &long,
    ] {
        let error = format!("a.f: {joins}").parse::<EmbedRules>().unwrap_err();
        assert!(error.to_string().contains("a rule is `TABLE.FIELD: "), "{error}");
    }
}

#[test]
fn the_only_foreign_key_in_either_direction_replaces_on() {
    let inferred = resolve("posts.tags: links, tags(name)");
    let explicit = resolve("blog.posts.tags: links ON id=post, blog.tags(name) ON tag=id");
    assert_eq!(inferred.problems, []);
    assert_eq!(inferred.fields, explicit.fields);
}

#[test]
fn an_unusable_rule_names_its_cause() {
    for (rules, expected) in [
        ("posts.f: people(name)", "no copied table is named \"people\""),
        ("tags.f: links(id)", "write `SCHEMA.tags`"),
        ("posts.f: users(name)", "add `ON author=id` or `ON editor=id`"),
        ("posts.f: posts(name)", "add `ON id=parent` or `ON parent=id`"),
        ("posts.f: tags(name)", "no foreign key links"),
        (
            "pages.f: owners(name) ON owner=id",
            "write `ON site=site AND owner=id`",
        ),
        (
            "owners.f: pages(id) ON id=owner",
            "write `ON site=site AND id=owner`",
        ),
        ("posts.f: links(id) ON id=1", "write `links.id` or `posts.id`"),
        ("posts.f: links(id) ON tags.id=1", "names table \"tags\""),
        ("posts.f: links(id) ON tag='1'", "does not have the type"),
        ("posts.f: links(id) ON name=1", "does not have the type"),
        ("posts.f: links(id) ON post=1", "\"blog.links.post\" twice"),
        (
            "posts.f: users(name) ON id=author",
            "previous table's column first",
        ),
        ("posts.f: users(name) ON name=id", "cannot be compared exactly"),
        (
            "posts.f: links(name)",
            "\"blog.links\" has no copied column \"name\"",
        ),
        ("posts.f: links(id, id)", "listed twice"),
        ("posts.name: links(id)", "has a column with that name"),
        ("posts.\"a.b\": links(id)", "does not allow that field name"),
        ("posts.f: links(id); blog.posts.f: links(tag)", "another rule"),
    ] {
        let (roots, Problem { reason, fix }) = resolve(rules).problems.remove(0);
        assert!(format!("{reason}; {fix}").contains(expected), "{reason}; {fix}");
        assert!(!roots.is_empty());
    }
}

#[test]
fn a_case_insensitive_join_gets_a_warning() {
    assert_eq!(resolve("posts.f: users(id) ON name=name").warnings.len(), 1);
    assert_eq!(resolve("posts.f: users(name) ON author=id").warnings.len(), 0);
}

#[test]
fn a_composite_foreign_key_is_used_whole_unless_a_part_is_redundant() {
    let inferred = resolve("pages.f: owners(name)");
    assert_eq!(inferred.problems, []);
    assert_eq!(
        inferred.fields,
        resolve("pages.f: owners(name) ON owner=id AND site=site").fields
    );

    for rule in [
        "pages.f: owners(name) ON owner=id AND owners.site=1",
        "members.f: teams(site) ON team=id",
        "teams.f: members(id) ON id=team",
    ] {
        assert_eq!(resolve(rule).problems, [], "{rule}");
    }
}

#[test]
fn a_doubled_backslash_gets_a_warning() {
    let warnings = resolve(r"links.f: users(id) ON id=id AND name='App\\Post'").warnings;
    assert!(warnings[0].contains("write it once"), "{warnings:?}");
}

#[test]
fn tables_without_a_field_keep_only_what_joins_and_cascades_read() {
    let mut tables = [
        table("blog", "posts", "id author blog name"),
        table("blog", "users", "id name hash"),
        table("blog", "blogs", "id tenant secret"),
        table("blog", "tenants", "id secret"),
        table("blog", "resets", "id user"),
        table("blog", "pages", "id name"),
    ];
    for (id, table) in (0..).zip(&mut tables) {
        table.id = id;
    }
    for (child, column, parent) in [(0, 3, 2), (2, 2, 3), (4, 2, 1)] {
        tables[child].references.push(Reference {
            columns: vec![column],
            parent: Some(parent),
            parent_columns: vec![1],
            on_delete: Reaction::Cascade.into(),
            ..Reference::default()
        });
    }
    let rules = "posts.f: users(name) ON author=id".parse().unwrap();
    let dialect = Documents(rules, Some("blog.pages, gone".parse().unwrap()));
    let translator = Translator::new(Arc::new(dialect), "".parse().unwrap(), None);

    let embeddings = translator.embeddings("mysql", tables.iter());
    let describe = |source: &Table| {
        let (mut table, translation) = translator.translate("mysql", source);
        embeddings.hide(&mut table, &mut translation.unwrap());
        let columns = Vec::from_iter(table.columns.iter().map(|column| column.name.as_str()));
        (!embeddings.omits(source)).then(|| (table.is_hidden, columns.join(" ")))
    };

    let kept = |is_hidden, columns: &str| Some((is_hidden, columns.to_owned()));
    let expected = [
        kept(false, "id author blog name"),
        kept(true, "id name"),
        kept(true, "id tenant"),
        None,
        None,
        kept(false, "id name"),
    ];
    assert_eq!(tables.each_ref().map(describe), expected);
    let warnings = embeddings.selection_warnings(&tables).concat();
    assert!(
        warnings.contains("\"gone\"") && warnings.contains("\"blog.resets\""),
        "{warnings}"
    );
}
