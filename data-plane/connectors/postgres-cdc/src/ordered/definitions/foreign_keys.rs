//! Reads the single-column foreign keys, from which a sink derives the joins of `copy.embed`.

use std::collections::HashMap;

use towpath_connect::Result;
use towpath_copy::messages::ForeignKey;
use towpath_postgres_wire::{Connection, Tuple};

use super::{field, grouped, name_at};

/// The query for the foreign keys. `conparentid = 0` omits the copies of a constraint that the server makes for each
/// partition.
const QUERY: &str = "SELECT DISTINCT conrelid, conkey[1], nspname, relname, attname FROM pg_constraint \
    JOIN pg_class c ON c.oid = confrelid JOIN pg_namespace n ON n.oid = relnamespace \
    JOIN pg_attribute ON attrelid = confrelid AND attnum = confkey[1] \
    WHERE contype = 'f' AND cardinality(conkey) = 1 AND conparentid = 0 ORDER BY 1, 2, 3, 4, 5";

/// Returns the foreign keys by their own table's OID.
pub(super) async fn read(connection: &mut Connection) -> Result<HashMap<u32, Vec<ForeignKey>>> {
    let foreign_key = |row: &Tuple| ForeignKey {
        column: field(row, 1),
        parent: name_at(row, 2),
        parent_column: field(row, 4),
    };
    grouped(connection, QUERY, foreign_key).await
}
