//! Advises casts for unconstrained decimals, whose default type limits arithmetic. See [`DEFAULT_SCALE`].

use towpath_connect::{ConfigWarning, Finding, FindingKind, Severity};
use towpath_copy::keys::CASTS;
use towpath_copy::translation::Checked;

use crate::client::Client;
use crate::dialect::{DEFAULT_SCALE, MAX_PRECISION, column_type};
use crate::errors::RequestError;
use crate::sql::list;
use crate::storage::{Field, Storage};
use crate::values::Scalar;

const UNCONSTRAINED: Scalar = Scalar::Decimal {
    precision: MAX_PRECISION,
    scale: DEFAULT_SCALE,
};
const LIMITS: &str =
    "a product of three such columns fails, and a product or dividend above 5e24 overflows silently";
const SAMPLE_ROWS: usize = 100_000;
/// The most digits of which a product of three fits the faster 128-bit decimal.
const MAX_SMALL_DIGITS: u64 = 12;

/// Warns about the unconstrained decimals of the source's tables.
pub(crate) fn warning(checked: &Checked) -> Option<ConfigWarning> {
    let mut columns = checked
        .sources
        .iter()
        .zip(&checked.tables)
        .flat_map(|(name, table)| {
            let columns = table
                .columns
                .iter()
                .filter(|column| column_type(column).scalar == UNCONSTRAINED);
            columns.map(move |column| format!("{name}.{}", column.name))
        });
    let first = columns.next()?;
    let message = format!(
        "{} numeric column(s) without a scale, such as \"{first}\", become {UNCONSTRAINED}: {LIMITS}; after the load, \
         the sink's health advises a cast that fits the data",
        columns.count() + 1
    );
    Some(ConfigWarning::new(CASTS, message))
}

/// Advises a cast for each unconstrained decimal of a storage, from a sample of its values.
pub(crate) async fn advice(client: &Client, storage: &Storage) -> Result<Option<Finding>, RequestError> {
    let fields: Vec<_> = storage
        .fields
        .iter()
        .filter(|field| field.data_type.scalar == UNCONSTRAINED)
        .collect();
    if fields.is_empty() {
        return Ok(None);
    }

    let digits = |field: &&Field| {
        let parts = format!("splitByChar('.', ifNull(toString(abs({})), ''))", field.quoted());
        format!("[max(length({parts}[1])), max(length({parts}[2]))]")
    };
    let query = format!(
        "SELECT [{}] FROM (SELECT {} FROM {} LIMIT {SAMPLE_ROWS}) SETTINGS output_format_decimal_trailing_zeros = 0",
        list(fields.iter().map(digits)),
        list(fields.iter().map(|field| field.quoted())),
        client.table(&storage.table)
    );
    let (found,): (Vec<[u64; 2]>,) = client.query_one(&query).await?;

    let casts = fields.iter().zip(found).map(|(field, [whole, scale])| {
        let precision = if whole + scale <= MAX_SMALL_DIGITS {
            38
        } else {
            MAX_PRECISION
        };
        format!("\"{}\" to `decimal({precision},{scale})`", field.alias)
    });
    let message = format!(
        "\"{}\" has numeric columns without a scale, which are {UNCONSTRAINED}: {LIMITS}",
        storage.view
    );
    let fix = format!(
        "in `{CASTS}`, cast {}, which fits a sample of the rows, or to `float`",
        list(casts)
    );
    Ok(Some(
        Finding::new(FindingKind::Setting, Severity::Notice, message, fix).with_key(CASTS),
    ))
}
