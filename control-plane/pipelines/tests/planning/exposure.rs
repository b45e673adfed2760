//! Nothing is exposed by omission: column rules, rules that stay, rules that match nothing, and derived tables.

use proptest::prelude::*;
use serde_json::{Value, json};
use towpath_java_regex::Pattern;
use towpath_wire::v1::PipelinePlan;

use crate::memory::{
    Answer, Memory, SINK, SOURCE, TABLES, TO, actions, assert_refused, assert_valid, findings, planned,
};

const INDEXES: &str = "opensearch://es/shop-";
const EXCLUDED: &str = "column.exclude.list";
const STARS: &str = "column.mask.with.8.chars";
const AUTHOR: &str = "articles.author: users(name, email) ON author_id=id";
const TAGS: &str = "articles.tags: article_tags ON id=article_id, tags(name) ON tag_id=id";
const PUBLISHED: &str = "articles: status = 'published'";
const COLUMNS: [&str; 5] = [
    "public.articles.title",
    "public.users.email",
    "public.users.name",
    "public.users.password_hash",
    "public.users.reset_token",
];

fn matches(expression: &str, name: &str) -> bool {
    Pattern::compile(expression).unwrap().is_full_match(name)
}

/// The columns that a setting of the source matches.
fn matched(source: &Value, key: &str) -> Vec<&'static str> {
    let list = source[key].as_str().unwrap_or_default();
    let is_matched = |name: &&str| list.split_terminator(',').any(|one| matches(one, name));
    COLUMNS.into_iter().filter(is_matched).collect()
}

/// Answers like a source whose tables have these columns.
fn describe(answer: &mut Answer, columns: &[&str]) {
    let mut columns = columns.to_vec();
    columns.retain(|name| answer.has(name.rsplit_once('.').unwrap().0));
    let settings = answer.config.as_object().unwrap().clone();
    let lists = settings.iter().filter(|(key, _)| key.starts_with("column."));
    let rules: Vec<_> = lists
        .flat_map(|(_, list)| list.as_str().unwrap().split(','))
        .collect();

    let mut unmatched = rules.clone();
    unmatched.retain(|rule| !columns.iter().any(|name| matches(rule, name)));
    columns.retain(|name| name.contains("password") || name.contains("token"));
    columns.retain(|name| !rules.iter().any(|rule| matches(rule, name)));
    let preparation =
        json!({"script": "", "target": {}, "secret_columns": columns, "unmatched_column_rules": unmatched});
    answer.recommend("copy.ordered", &[&preparation.to_string()]);
}

fn define_rules(answer: &mut Answer) {
    for key in [
        "copy.where",
        "copy.embed",
        "copy.embed.only",
        "topic.naming.unique",
    ] {
        answer.recommend(key, &[]);
    }
}

fn cluster() -> Memory {
    let tables =
        ["article_tags", "articles", "secrets", "tags", "users"].map(|name| format!("public.{name}"));
    Memory::with_tables(&tables.each_ref().map(String::as_str))
        .on(SOURCE, define_rules)
        .on(SINK, define_rules)
        .on("shop-sink-2", define_rules)
        .on(SOURCE, |answer| describe(answer, &COLUMNS))
}

/// A source whose columns may all be searched.
fn cluster_without_secrets() -> Memory {
    cluster().on(SOURCE, |answer| describe(answer, &COLUMNS[..3]))
}

fn ordered(mut fields: Value) -> Value {
    fields["ordered"] = json!(true);
    fields
}

/// The request of `towpath replicate`.
fn local(mut fields: Value) -> Value {
    let object = fields.as_object_mut().unwrap();
    object.entry("update_rules").or_insert(json!({}));
    ordered(fields)
}

fn search(mut fields: Value) -> Value {
    fields["target_urls"] = json!([INDEXES]);
    ordered(fields)
}

fn tables(plan: &PipelinePlan) -> String {
    assert_valid(plan, &[]);
    plan.tables.join(" ").replace("public.", "")
}

#[test]
fn column_rules_become_settings_beside_handwritten_ones() {
    let cluster = cluster().with_pipeline(ordered(json!({
        "exclude_columns": ["users.password*"],
        "masks": ["*.email=hash:pepper", "public.users.name,users.reset_token", "articles.title=truncate:3"],
        "source_config": {EXCLUDED: r"s.t.(a|b),s.u.c"},
    })));
    let source = cluster.config(SOURCE);
    assert_eq!(source[EXCLUDED], r"s.t.(a|b),s.u.c,(?-i)[^.]*\.users\.password.*");
    assert_eq!(
        matched(&source, STARS),
        ["public.users.name", "public.users.reset_token"]
    );
    assert_eq!(
        matched(&source, "column.mask.hash.v2.SHA-256.with.salt.pepper"),
        ["public.users.email"]
    );
    assert_eq!(
        matched(&source, "column.truncate.to.3.chars"),
        ["public.articles.title"]
    );

    let change = json!({
        "remove_exclude_columns": ["users.password*"], "remove_masks": ["users.name"], "masks": ["*.email"],
    });
    assert_valid(
        &cluster.change(change.clone()),
        &["named like secrets: public.users.password_hash |"],
    );
    let source = cluster.config(SOURCE);
    assert_eq!(source[EXCLUDED], r"s.t.(a|b),s.u.c");
    assert_eq!(
        matched(&source, STARS),
        ["public.users.email", "public.users.reset_token"]
    );
    assert!(!source.to_string().contains("pepper"));
    assert_valid(&cluster.change(change), &["no `--mask` for \"users.name\""]);
}

#[test]
fn invalid_or_unmatched_column_rule_changes_nothing() {
    for (field, value, reason) in [
        ("exclude_columns", "password_hash", "of the form TABLE.COLUMN"),
        ("exclude_columns", "", "of the form TABLE.COLUMN"),
        ("exclude_columns", "public.users.", "of the form TABLE.COLUMN"),
        ("exclude_columns", "users.pasword*", "matches no column"),
        (
            "masks",
            "usres.email=hash:pepper",
            "`--mask usres.email` matches no column",
        ),
        ("masks", "users.email=hash", "`hash:SALT`"),
        ("masks", "users.email=truncate:-1", "`truncate:N`"),
    ] {
        let cluster = cluster();
        assert_refused(&cluster.create(ordered(json!({field: [value]}))), &[reason]);
        let cluster = cluster.with_pipeline(ordered(json!({})));
        assert_refused(&cluster.change(json!({field: [value]})), &[reason]);
        assert_refused(&cluster.create(ordered(json!({field: [value]}))), &[reason]);
        assert!(cluster.take_steps().is_empty());
    }

    let twice = json!({"exclude_columns": ["users.email"], "masks": ["users.email"]});
    assert_refused(&cluster().create(ordered(twice)), &["twice"]);
    let unordered = json!({"masks": ["users.email"]});
    assert_refused(
        &cluster().create(unordered),
        &["`--mask` needs the ordered format"],
    );
    let future = json!({"exclude_columns": ["users*.ssn"]});
    assert_valid(&cluster().create(ordered(future)), &["matches no column"]);
}

#[test]
fn advised_option_ends_the_warning_about_secrets() {
    let plan = cluster().create(ordered(json!({})));
    let [finding] = &plan.findings[..] else {
        panic!("{plan:?}");
    };
    let globs = finding.fix.split('\'').nth(1).unwrap();
    assert_eq!(globs, "public.users.password_hash,public.users.reset_token");
    assert_eq!(
        findings(&cluster().create(ordered(json!({"exclude_columns": [globs]})))),
        ""
    );
}

#[test]
fn repeated_request_adds_column_rules_before_a_target_and_keeps_the_earlier_ones() {
    let first = ordered(json!({"exclude_columns": ["users.password_hash"]}));
    let cluster = cluster()
        .on(SOURCE, |answer| describe(answer, &COLUMNS[..4]))
        .with_pipeline(first.clone());
    assert_eq!(findings(&cluster.create(first)), "");

    let second = ordered(json!({"exclude_columns": ["users.email"], "target_urls": [TO, INDEXES]}));
    let hidden = ["public.users.email", "public.users.password_hash"];
    assert_eq!(
        matched(&planned(&cluster.check(second.clone()), SOURCE), EXCLUDED),
        hidden
    );
    let plan = cluster.create(second);
    assert_valid(&plan, &["--remove-exclude-columns users.password_hash"]);
    assert_eq!(actions(&plan), ["UPDATE", "KEEP", "CREATE"]);
    assert_eq!(cluster.take_steps()[0], "Patch shop-source");
    assert_eq!(matched(&cluster.config(SOURCE), EXCLUDED), hidden);
}

#[test]
fn rule_for_a_renamed_column_prevents_no_change() {
    let request = ordered(json!({"exclude_columns": ["users.password_hash"]}));
    let cluster = cluster().with_pipeline(request.clone()).on(SOURCE, |answer| {
        describe(answer, &["public.users.email", "public.users.digest"]);
    });
    assert_valid(&cluster.create(request.clone()), &[]);
    assert_valid(&cluster.check(request), &["matches no column"]);
    assert_valid(&cluster.change(json!({"conditions": [PUBLISHED]})), &[]);

    assert_valid(&cluster.change(json!({"masks": ["users.email=none"]})), &[]);
    assert_eq!(
        matched(&cluster.config(SOURCE), "column.mask.none"),
        ["public.users.email"]
    );
    let change =
        json!({"exclude_columns": ["users.digest"], "remove_exclude_columns": ["users.password_hash"]});
    assert_eq!(findings(&cluster.change(change)), "");
}

#[test]
fn search_is_refused_until_each_secret_is_hidden_or_allowed() {
    let advice = "--mask 'public.users.reset_token=none'";
    let mut request = search(json!({"exclude_columns": ["users.password_hash"]}));
    assert_refused(&cluster().create(request.clone()), &[advice]);
    request["masks"] = json!(["public.users.reset_token=none"]);
    assert_eq!(findings(&cluster().create(request)), "");

    let joined = cluster().create(search(json!({"embeds": [AUTHOR]})));
    assert_valid(&joined, &["named like secrets"]);
    let articles = cluster().with_pipeline(search(json!({"tables": ["articles"]})));
    assert_refused(
        &articles.change(json!({"add_tables": ["users"]})),
        &["searches would find"],
    );

    let running = cluster_without_secrets().with_pipeline(search(json!({})));
    let running = running.on(SOURCE, |answer| describe(answer, &COLUMNS));
    assert_valid(
        &running.create(search(local(json!({"conditions": [PUBLISHED]})))),
        &[],
    );
}

#[test]
fn sink_that_embeds_rows_checks_a_new_column_rule() {
    let cluster = cluster().with_pipeline(search(json!({"embeds": [AUTHOR]})));
    cluster.change(json!({"exclude_columns": ["users.email"]}));
    assert!(!cluster.validated(SINK).is_null(), "the sink checks its rules");
}

#[test]
fn omitted_rules_stay_until_they_are_removed() {
    let all = search(local(json!({
        "tables": ["a*,s*,u*"], "exclude_tables": ["secrets"], "conditions": [PUBLISHED], "embeds": [AUTHOR],
        "exclude_columns": ["users.password_hash"], "masks": ["users.email"],
    })));
    let cluster = cluster().with_pipeline(all.clone());
    let stored = [SOURCE, SINK].map(|name| cluster.config(name));
    assert_eq!(findings(&cluster.create(all)), "");

    let advice = [
        "`--remove-where articles`",
        "`--remove-embed articles.author`",
        "`--remove-exclude-tables public.secrets`",
        "`--remove-exclude-columns users.password_hash`",
        "`--remove-mask users.email`",
        "`--tables '*'`",
    ];
    assert_valid(&cluster.create(search(local(json!({})))), &advice);
    assert_eq!([SOURCE, SINK].map(|name| cluster.config(name)), stored);
    assert!(cluster.validated(SOURCE).is_null(), "the databases may be down");

    let removal = search(local(json!({"tables": ["*"], "update_rules": {
        "remove_conditions": ["public.articles"], "remove_embeds": ["articles.author"],
        "remove_exclude_tables": ["secrets"], "remove_exclude_columns": ["users.password_hash"],
        "remove_masks": ["users.email"],
    }})));
    assert_valid(
        &cluster.create(removal.clone()),
        &["added public.secrets, public.tags"],
    );
    let plain = cluster_without_secrets().with_pipeline(search(json!({})));
    assert_eq!(cluster.config(SOURCE), plain.config(SOURCE));
    assert!(cluster.config(SINK)["copy.embed"].is_null());
    cluster.take_steps();
    assert_eq!(findings(&cluster.create(removal)), "");
    assert!(cluster.take_steps().is_empty());
}

#[test]
fn refused_repetition_stores_none_of_its_changes() {
    let cluster = cluster().with_pipeline(local(json!({"tables": ["articles"]})));
    let wider = |fields: Value| {
        let mut request = local(fields);
        request["tables"] = json!(["articles,users"]);
        cluster.create(request)
    };
    assert_refused(&wider(json!({"keep_dropped": true})), &["copy.keep.dropped"]);
    assert_refused(&wider(json!({"masks": ["users.typo"]})), &["matches no column"]);
    assert!(cluster.take_steps().is_empty());

    assert_valid(&wider(json!({"masks": ["users.email"]})), &["added public.users"]);
    assert_eq!(cluster.take_steps(), ["Patch shop-source"]);
}

#[test]
fn only_a_new_table_name_must_match() {
    let cluster = || {
        cluster().on(SOURCE, |answer| {
            if answer.config[TABLES].to_string().contains("custmers") {
                answer.warn(TABLES, "an expression matches no table");
            }
        })
    };
    for (field, values) in [("tables", "users,custmers"), ("exclude_tables", "custmers")] {
        let request = |values: &str| local(json!({field: [values]}));
        let reason = "no table matches public.custmers";
        assert_refused(&cluster().create(request(values)), &[reason]);
        assert_valid(&cluster().create(request(&format!("{values}*"))), &[]);
        let existing = cluster().with_pipeline(request("users"));
        assert_refused(&existing.create(request(values)), &[reason]);

        // The table was dropped after the pipeline had been created.
        let earlier =
            Memory::with_tables(&["public.users", "public.custmers"]).with_pipeline(request(values));
        let later = cluster();
        for name in [SOURCE, SINK] {
            later.put(name, earlier.config(name));
        }
        assert_valid(&later.create(request(values)), &[]);
        assert_valid(&later.check(request(values)), &[]);
    }

    let existing = cluster().with_pipeline(ordered(json!({"tables": ["users"]})));
    assert_refused(
        &existing.change(json!({"add_tables": ["tags,custmers"]})),
        &["custmers"],
    );
}

#[test]
fn search_pipeline_selects_the_tables_of_its_rules() {
    let request = search(json!({"embeds": [AUTHOR], "conditions": [PUBLISHED]}));
    let cluster = cluster();
    assert_eq!(tables(&cluster.create(request.clone())), "articles users");
    assert_eq!(actions(&cluster.create(request)), ["KEEP"; 2]);

    let plan = cluster.change(json!({"embeds": [TAGS]}));
    assert_eq!(tables(&plan), "article_tags articles tags users");
    let plan = cluster.change(json!({"remove_embeds": ["articles.author"]}));
    assert_eq!(tables(&plan), "article_tags articles tags");
    assert_eq!(findings(&plan), "", "a joined table was never searchable");
    let plan = cluster.create(search(local(json!({"embeds": [AUTHOR]}))));
    assert_eq!(tables(&plan), "article_tags articles tags users");

    let removal = json!({"update_rules": {"remove_embeds": ["articles.author", "articles.tags"]}});
    assert_eq!(tables(&cluster.create(search(local(removal)))), "articles");
    let plan = cluster.create(search(local(json!({"conditions": ["tags: id = 1"]}))));
    assert_eq!(tables(&plan), "articles tags");
    assert_eq!(
        cluster.config(SINK)["copy.searchable.tables"],
        "articles,public.tags"
    );
}

#[test]
fn added_search_target_without_rules_does_not_expose_joined_tables() {
    let cluster = cluster().with_pipeline(search(json!({"embeds": [AUTHOR]})));
    let request = local(json!({"target_urls": ["opensearch://other/shop-"]}));
    assert_valid(&cluster.create(request.clone()), &["no embedded fields"]);

    let added = cluster.config("shop-sink-2");
    assert_eq!(added["copy.embed.only"], "true");
    assert_eq!(added["copy.searchable.tables"], "articles");
    assert_eq!(actions(&cluster.create(request)), ["KEEP"; 2]);
}

#[test]
fn other_pipelines_keep_all_tables() {
    let all = "article_tags articles secrets tags users";
    let with_database = ordered(json!({"embeds": [AUTHOR], "target_urls": [INDEXES, TO]}));
    for request in [
        with_database,
        search(json!({"embeds": [AUTHOR], "tables": ["*"]})),
        search(json!({})),
    ] {
        assert_eq!(tables(&cluster_without_secrets().create(request)), all);
    }

    let earlier = cluster().with_pipeline(search(json!({"embeds": [AUTHOR], "tables": ["*"]})));
    let unchanged = search(json!({"embeds": [AUTHOR]}));
    for request in [local(unchanged.clone()), unchanged] {
        let plan = earlier.create(request);
        assert_eq!(findings(&plan), "");
        assert_eq!(actions(&plan), ["KEEP"; 2]);
    }
}

#[test]
fn removed_table_gets_the_command_that_deletes_its_documents_unless_the_copy_is_ordered() {
    let removal = json!({"remove_tables": ["secrets"]});
    let topics = cluster_without_secrets().with_pipeline(json!({"target_urls": [INDEXES]}));
    assert_valid(&topics.change(removal.clone()), &["secrets/_delete_by_query"]);

    let ordered = cluster_without_secrets().with_pipeline(search(json!({})));
    assert_eq!(findings(&ordered.change(removal)), "");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn advised_glob_excludes_its_column_and_can_be_removed(
        table in r"[a-z *?,=\\$({ü]{1,4}",
        column in r"[a-z *?,=\\$({ü]{0,4}",
    ) {
        let table = format!("public.{table}");
        let name = format!("{table}.token{column}");
        let columns = [name.clone(), format!("{name}2")];
        let cluster = Memory::with_tables(&[&table])
            .on(SOURCE, move |answer| describe(answer, &columns.each_ref().map(String::as_str)));
        let plan = cluster.create(ordered(json!({})));
        let globs = plan.findings[0].fix.split('\'').nth(1).unwrap();

        prop_assert_eq!(findings(&cluster.change(json!({"masks": [globs]}))), "");
        let plan = cluster.change(json!({"remove_masks": [globs]}));
        prop_assert!(findings(&plan).contains(&name));
        prop_assert!(cluster.config(SOURCE)[STARS].is_null());
    }
}

#[test]
fn adoption_adds_unselected_tables_only_with_an_explicit_selection() {
    const MESSAGE: &str = "the earlier pipeline did not select these tables";
    let cluster = cluster_without_secrets().on(SINK, |answer| answer.warn(TABLES, MESSAGE));
    assert_refused(&cluster.create(ordered(json!({}))), &[MESSAGE, "`--tables '*'`"]);
    assert_valid(&cluster.create(ordered(json!({"tables": ["*"]}))), &[MESSAGE]);
}
