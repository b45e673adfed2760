//! Warns about MySQL column types whose values behave differently in searches than in SQL queries.

use towpath_connect::ConfigWarning;
use towpath_copy::keys::CASTS;
use towpath_copy::messages::{Column, Name, Table};

struct Caveat {
    mysql_type: &'static str,
    effect: &'static str,
    advice: &'static str,
    /// Replaces advice that needs an ingest pipeline, which `copy.embed` does not allow.
    advice_with_embed: Option<&'static str>,
}

const CAVEATS: [Caveat; 3] = [
    Caveat {
        mysql_type: "datetime",
        effect: "searches read the values as UTC",
        advice: "if they are local times, add a field with an ingest pipeline's `date` processor, its `timezone`, and \
                 an `if` that skips nulls",
        advice_with_embed: Some(
            "if they are local times, compare them with local times without an offset, and not with `now`; or make \
             the column a TIMESTAMP",
        ),
    },
    Caveat {
        mysql_type: "set",
        effect: "all members form one keyword",
        advice: "to count them separately, add a field with an ingest pipeline's `split` processor and `ignore_missing`",
        advice_with_embed: Some(
            "to count them separately, map the column in an index template as `text` with `fielddata`, which \
             counts each word",
        ),
    },
    Caveat {
        mysql_type: "point",
        effect: "the values are copied as bytes",
        advice: "for geographic searches, add a stored generated column with the text `LATITUDE,LONGITUDE`, and map \
                 it as `geo_point` in an index template",
        advice_with_embed: None,
    },
];

/// Returns one warning for each type in [`CAVEATS`] that the source's tables use.
pub(crate) fn warnings(sources: &[Table], has_embeds: bool) -> impl Iterator<Item = ConfigWarning> {
    CAVEATS.into_iter().filter_map(move |caveat| {
        let type_name = caveat.mysql_type;
        let effect = caveat.effect;
        let advice = caveat
            .advice_with_embed
            .filter(|_| has_embeds)
            .unwrap_or(caveat.advice);
        let mut columns = sources
            .iter()
            .flat_map(|table| table.columns.iter().map(move |column| (table, column)))
            .filter(|(_, column)| has_type(column, type_name));
        let (table, first) = columns.next()?;
        let message = format!(
            "{} column(s) have the type {}, such as \"{}.{}\": {effect}; {advice}",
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
        let tables = [Table {
            name: Some(Name::new("blog", "posts")),
            columns: columns.map(column).into(),
            ..Table::default()
        }];

        let found: Vec<_> = warnings(&tables, false).collect();
        assert_eq!(found.len(), 1, "{found:?}");
        let start = "2 column(s) have the type DATETIME, such as \"blog.posts.created\"";
        assert!(found[0].message.starts_with(start), "{found:?}");

        let with_embeds: Vec<_> = warnings(&tables, true).collect();
        assert!(!with_embeds[0].message.contains("pipeline"), "{with_embeds:?}");
    }
}
