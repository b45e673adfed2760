//! Warns about MySQL column types whose values behave differently in searches than in SQL queries.

use towpath_connect::ConfigWarning;
use towpath_copy::keys::CASTS;
use towpath_copy::messages::{Column, Name, Table};

/// Pairs of a MySQL type and the text of its warning.
const CAVEATS: [(&str, &str); 3] = [
    (
        "datetime",
        "searches read the values as UTC; if they are local times, add a field with an ingest pipeline's `date` \
         processor, its `timezone`, and an `if` that skips nulls",
    ),
    (
        "set",
        "all members form one keyword; to count them separately, add a field with an ingest pipeline's `split` \
         processor and `ignore_missing`",
    ),
    (
        "point",
        "the values are copied as bytes; for geographic searches, add a stored generated column with the text \
         `LATITUDE,LONGITUDE`, and map it as `geo_point` in an index template",
    ),
];

/// Returns one warning for each type in [`CAVEATS`] that the source's tables use.
pub(crate) fn warnings(sources: &[Table]) -> impl Iterator<Item = ConfigWarning> {
    CAVEATS.into_iter().filter_map(move |(type_name, caveat)| {
        let mut columns = sources
            .iter()
            .flat_map(|table| table.columns.iter().map(move |column| (table, column)))
            .filter(|(_, column)| has_type(column, type_name));
        let (table, first) = columns.next()?;
        let message = format!(
            "{} column(s) have the type {}, such as \"{}.{}\": {caveat}",
            1 + columns.count(),
            type_name.to_uppercase(),
            table.name.as_ref()?,
            first.name
        );
        Some(ConfigWarning::new(CASTS, message))
    })
}

/// Whether the column has the MySQL type `name`. PostgreSQL's type names have a schema, so they never match.
fn has_type(column: &Column, name: &str) -> bool {
    let declared = column
        .r#type
        .as_ref()
        .and_then(|data_type| data_type.name.as_ref());
    declared == Some(&Name::new("", name))
}

#[cfg(test)]
mod tests {
    use towpath_copy::messages::Type;

    use super::*;

    #[test]
    fn each_mysql_type_is_named_once() {
        let column = |(name, schema, type_name): (&str, &str, &str)| Column {
            name: name.to_owned(),
            r#type: Some(Type {
                name: Some(Name::new(schema, type_name)),
                ..Type::default()
            }),
            ..Column::default()
        };
        let columns = [
            ("seen", "", "timestamp"),
            ("created", "", "datetime"),
            ("changed", "", "datetime"),
            ("place", "pg_catalog", "point"),
        ];
        let table = Table {
            name: Some(Name::new("blog", "posts")),
            columns: columns.map(column).into(),
            ..Table::default()
        };

        let found: Vec<_> = warnings(&[table]).collect();
        assert_eq!(found.len(), 1, "{found:?}");
        let start = "2 column(s) have the type DATETIME, such as \"blog.posts.created\"";
        assert!(found[0].message.starts_with(start), "{found:?}");
    }
}
