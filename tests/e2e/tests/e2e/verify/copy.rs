//! The copy of `items` in PostgreSQL or OpenSearch, read and damaged without Towpath.

use serde_json::{Value, json};

use super::database::{COLUMNS, Database, region};
use super::faults::Kind;
use crate::news_database::Index;

pub(super) enum Target {
    /// `label` is the name of that column in the copy.
    Table {
        database: Box<Database>,
        label: &'static str,
    },
    Index(Index),
}

/// A row's text that does not depend on how a server formats floats and JSON.
pub(super) fn canonical(row: &[String]) -> String {
    let number = |index: usize| row[index].parse::<f64>().unwrap_or(f64::NAN);
    let details: Value = serde_json::from_str(&row[5]).unwrap_or_default();
    // `ratio` is in sevenths, and MySQL prints only six digits of it.
    let (amount, sevenths) = (number(3), (number(4) * 7.0).round());
    format!(
        "{} {amount} {sevenths} {} {}",
        row[..3].join(" "),
        details["n"],
        details["tags"]
    )
}

impl Target {
    /// Returns the cells of each row, in the order of [`COLUMNS`]. A copy that does not exist yet has no rows.
    pub(super) async fn rows(&self) -> Vec<Vec<String>> {
        match self {
            Self::Table { database, label } => {
                let columns = COLUMNS.map(|column| if column == "label" { *label } else { column });
                database.select(&columns).await.unwrap_or_default()
            }
            Self::Index(index) => {
                // Counting refreshes the index.
                let found = index.search(&json!({"size": index.count().await})).await;
                let hits = found["hits"]["hits"].as_array().into_iter().flatten();
                let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                hits.map(|hit| Vec::from(COLUMNS.map(|column| text(&hit["_source"][column]))))
                    .collect()
            }
        }
    }

    /// Deletes or changes the row with this ID, or adds it.
    pub(super) async fn damage(&self, id: u32, kind: Kind) {
        let region = region(id);
        match self {
            Self::Table { database, label } => {
                let sql = match kind {
                    Kind::Missing => format!("DELETE FROM items WHERE id = {id}"),
                    Kind::Changed => format!("UPDATE items SET {label} = 'damaged' WHERE id = {id}"),
                    Kind::Extra => format!("INSERT INTO items (region, id) VALUES ('{region}', {id})"),
                };
                database.execute(&sql).await;
            }
            Self::Index(index) => {
                let key = json!({"_id": json!([region, id]).to_string()});
                let lines = match kind {
                    Kind::Missing => vec![json!({"delete": key})],
                    Kind::Changed => vec![json!({"update": key}), json!({"doc": {"label": "damaged"}})],
                    Kind::Extra => vec![json!({"create": key}), json!({"region": region, "id": id})],
                };
                index.bulk(&lines).await;
            }
        }
    }

    pub(super) async fn remove(self) {
        match self {
            Self::Table { database, .. } => database.remove().await,
            Self::Index(index) => index.delete().await,
        }
    }
}
