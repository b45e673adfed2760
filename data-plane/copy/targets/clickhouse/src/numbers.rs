//! Advises casts where a decimal's type limits queries. The types are chosen so that arithmetic is right or fails.
//!
//! ClickHouse does not check products, quotients and sums for overflow if a decimal has over 18 digits. It computes with
//! 38 digits, or with 76 for a wider column. A product has the scales of all its factors, and is refused only if they
//! alone exceed those digits. Dividing an integer by a decimal needs as many digits as a product of two, and is never
//! refused. Queries see the types that [`crate::storage::scales`] chooses.

use towpath_connect::{ConfigWarning, Finding, FindingKind, Severity};
use towpath_copy::keys::CASTS;
use towpath_copy::messages::Column;
use towpath_copy::translation::{Checked, Rules};

use crate::client::Client;
use crate::errors::RequestError;
use crate::sql::list;
use crate::storage::scales::{Digits, count_digits, shown_type};
use crate::storage::{Field, Storage};
use crate::types::{MAX_PRECISION, MEDIUM_PRECISION, PRODUCT_DIGITS, column_type};
use crate::values::Scalar;

const SPARE_PLACES: u32 = 2;
const MIN_ADVISED_SCALE: u32 = 6;
const SAMPLE_ROWS: usize = 100_000;
/// How long the stream waits while the server finds a table's largest values.
const MAX_SCAN_SECONDS: u32 = 2;
/// The most casts in one warning. The sink's health advises the others.
const MAX_ADVISED_CASTS: usize = 20;

/// How a decimal type limits arithmetic.
#[derive(Clone, Copy)]
enum Limit {
    /// The scale leaves no digit for a product of two such columns, or for a quotient.
    NoDigits,
    /// The server refuses a product of three.
    ThreeRefused,
    /// A product of this many columns has only these digits before the point.
    Overflow { factors: u8, digits: u8 },
}

impl Limit {
    /// Returns the limit that a view's column reaches if its values have this many digits before the point.
    fn find(shown: Scalar, whole: u32) -> Option<Self> {
        let Scalar::Decimal {
            precision: MAX_PRECISION,
            scale,
        } = shown
        else {
            return None;
        };
        [(2, Self::NoDigits), (3, Self::ThreeRefused)]
            .into_iter()
            .find_map(
                |(factors, refusal)| match MAX_PRECISION.checked_sub(factors * scale) {
                    Some(digits) => (u32::from(factors) * whole > u32::from(digits))
                        .then_some(Self::Overflow { factors, digits }),
                    None => Some(refusal),
                },
            )
    }

    fn describe(self) -> String {
        match self {
            Self::NoDigits => {
                "a product of 2 such columns fails, and dividing an integer by one is silently wrong"
                    .to_owned()
            }
            Self::ThreeRefused => "a product of 3 such columns fails".to_owned(),
            Self::Overflow { factors, digits } => {
                format!("a product of {factors} such columns can overflow silently above 1e{digits}")
            }
        }
    }
}

/// Warns about the sampled columns of the source's tables whose values do not fit their types, or limit arithmetic, and
/// advises casts for them.
pub(crate) fn warning(checked: &Checked) -> Option<ConfigWarning> {
    let mut limited = Vec::new();
    for table in &checked.tables {
        let source = checked.definitions.iter().find(|source| source.id == table.id)?;
        for column in table
            .columns
            .iter()
            .filter(|column| !table.key.contains(&column.id))
        {
            let original = source.column(column.id)?;
            if let Some(digits) = original.sampled_digits
                && let Some(effect) = describe_limit(column, digits.whole, digits.scale)
            {
                limited.push((source.name.as_ref()?, &original.name, digits, effect));
            }
        }
    }

    let mut casts = Rules::default();
    for (table, column, digits, _) in limited.iter().take(MAX_ADVISED_CASTS) {
        casts.cast_number(table, column, fitting_digits(digits.whole, digits.scale));
    }
    let (table, column, _, effect) = limited.first()?;
    let message = format!(
        "the types of {} decimal column(s) do not suit their values: \"{table}.{column}\" {effect}; for types that fit \
         the source's statistics, and round any further digits, {}",
        limited.len(),
        casts.advice()
    );
    Some(ConfigWarning::new(CASTS, message))
}

/// Says what goes wrong if an adapted column has values with these digits before and after the point.
fn describe_limit(column: &Column, whole: u32, places: u32) -> Option<String> {
    let stored = column_type(column).scalar;
    let digits = Digits::new(stored, whole as usize, places as usize);
    let accepted = |at: usize| column.r#type.as_ref()?.modifiers.get(at)?.parse::<u32>().ok();
    let (precision, scale) = accepted(0).zip(accepted(1))?;
    if digits.is_some() && (whole + scale > precision || places > scale) {
        let bound = precision - scale;
        return Some(format!(
            "has values of 1e{bound} or more, or with over {scale} places, which park the table"
        ));
    }

    let shown = shown_type(stored, digits);
    let limit = Limit::find(shown, whole)?;
    Some(format!("becomes {shown}, so {}", limit.describe()))
}

/// Returns the most digits that each of `fields` has before and after the point. The places are from a sample, and so are
/// the other digits if the table is too large to scan.
async fn count_stored_digits(
    client: &Client,
    storage: &Storage,
    fields: &[&Field],
) -> Result<Vec<[u32; 2]>, RequestError> {
    let table = client.table(&storage.table);
    let counts = |source: String| {
        format!(
            "SELECT [{}] FROM ({source}) SETTINGS output_format_decimal_trailing_zeros = 0",
            list(fields.iter().map(|field| count_digits(&field.quoted())))
        )
    };

    let names = list(fields.iter().map(|field| field.quoted()));
    let sample = format!("SELECT {names} FROM {table} LIMIT {SAMPLE_ROWS}");
    let largest = list(
        fields
            .iter()
            .map(|field| format!("max(abs(_towpath.{}))", field.quoted())),
    );
    let all = counts(format!(
        "({sample}) UNION ALL SELECT {largest} FROM {table} AS _towpath"
    ));
    let (found,) = match client
        .query_one(&format!("{all}, max_execution_time = {MAX_SCAN_SECONDS}"))
        .await
    {
        Err(error) if !error.is_outage() => client.query_one(&counts(sample)).await?,
        outcome => outcome?,
    };
    Ok(found)
}

/// Advises a cast for each column of a storage whose values reach a limit of its type.
pub(crate) async fn advice(client: &Client, storage: &Storage) -> Result<Option<Finding>, RequestError> {
    let may_reach_limit =
        |field: &&Field| Limit::find(storage.shown_type(field), field.max_whole_digits().into()).is_some();
    let fields: Vec<_> = storage.fields.iter().filter(may_reach_limit).collect();
    if fields.is_empty() {
        return Ok(None);
    }
    let found = count_stored_digits(client, storage, &fields).await?;

    let mut casts = Vec::new();
    let mut example = None;
    for (field, [whole, scale]) in fields.into_iter().zip(found) {
        // A column without values has nothing to base advice on, and whole numbers in a key are IDs, not factors.
        let is_factor = whole > 0 && (scale > 0 || !storage.key.contains(&field.id));
        if let Some(limit) = Limit::find(storage.shown_type(field), whole).filter(|_| is_factor) {
            let cast = match fitting_digits(whole, scale) {
                Some((precision, scale)) => format!("decimal({precision},{scale})"),
                None => "float".to_owned(),
            };
            casts.push(format!("\"{}\" to `{cast}`", field.alias));
            example.get_or_insert((field, limit));
        }
    }

    Ok(example.map(|(field, limit)| {
        let message = format!(
            "the types of {} decimal column(s) of \"{}\" limit arithmetic: \"{}\" is {}, so {}",
            casts.len(),
            storage.view,
            field.alias,
            storage.shown_type(field),
            limit.describe()
        );
        let fix = format!(
            "in `{CASTS}`, cast {}; the places are from a sample of the rows, and a cast rounds any further ones; to keep \
             the types, multiply `toFloat64` of such columns in queries",
            list(casts)
        );
        Finding::new(FindingKind::Setting, Severity::Notice, message, fix).with_key(CASTS)
    }))
}

/// Returns the precision and scale of the fastest decimal that has no [`Limit`], and in which a product of three values
/// with these digits is right. If possible, it has spare places for later values, and for quotients, which get the
/// scale of their dividend.
fn fitting_digits(whole: u32, scale: u32) -> Option<(u32, u32)> {
    let whole = whole.max(u32::from(PRODUCT_DIGITS) / 3);
    let generous = (scale + SPARE_PLACES).max(MIN_ADVISED_SCALE);
    let choices = [
        (MEDIUM_PRECISION, generous),
        (MAX_PRECISION, generous),
        (MAX_PRECISION, scale),
    ];
    let mut choices = choices
        .into_iter()
        .map(|(precision, scale)| (u32::from(precision), scale));
    choices.find(|(precision, scale)| 3 * (whole + scale) <= *precision)
}
