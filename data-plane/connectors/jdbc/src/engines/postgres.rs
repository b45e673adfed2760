//! The basics of PostgreSQL's binary format.

use std::error::Error;

use tokio_postgres::types::{FromSql, Type};
use towpath_java_time::moment::SECONDS_PER_DAY;

/// PostgreSQL's epoch, 2000-01-01, in days and in seconds since 1970-01-01.
pub(crate) const EPOCH_DAYS: i64 = 10_957;
pub(crate) const EPOCH_SECONDS: i64 = EPOCH_DAYS * SECONDS_PER_DAY;

/// The bytes of a value, whatever its type.
pub(crate) struct Raw<'a>(pub(crate) &'a [u8]);

impl<'a> FromSql<'a> for Raw<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}
