//! The names in generated tables. The patterns in `cases/cdc-settings.jsonl` refer to some of them.

/// PostgreSQL's schemas, or MySQL's databases.
pub(super) const SCHEMAS: [&str; 5] = ["public", "public", "public", "sales", "Odd Schema"];
pub(super) const TABLES: [&str; 10] = [
    "orders",
    "orders",
    "items",
    "items",
    "Mixed Case",
    "größe",
    "9-lives$",
    "dot.ted",
    "audit",
    "it's",
];
/// The columns that masks refer to, which are usually strings.
pub(super) const MASKED: [&str; 3] = ["email", "phone", "note"];
/// The column that `message.key.columns` refers to.
pub(super) const CUSTOM_KEY: &str = "ref";
/// The columns that no filter excludes. If a key column is excluded, Debezium's snapshot writes zero as its value.
pub(super) const UNFILTERED: [&str; 5] = ["c", "d", "e", "email", "ref"];
pub(super) const COLUMNS: [&str; 14] = [
    "a",
    "b",
    "c",
    "d",
    "e",
    "email",
    "phone",
    "note",
    "secret",
    "ref",
    "Mixed Case",
    "größe",
    "1st-col",
    "select",
];
