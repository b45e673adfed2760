//! What follows the table's name in `CREATE TABLE`.

use towpath_cdc::TableId;

use crate::clause::{Alteration, Clause};
use crate::cursor::Cursor;
use crate::element::{self, TableOptions};

#[derive(Debug)]
pub(crate) enum Body {
    Like(TableId),
    /// The changes that turn a table without columns into the new one.
    Definition(Alteration),
}

/// Parses the body of `CREATE TABLE`. `CREATE TABLE ... SELECT` is not understood, because the query defines columns.
/// With row logging, the server logs the complete definition instead.
pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<Body> {
    let is_enclosed = cursor.eat("( LIKE");
    if is_enclosed || cursor.eat("LIKE") {
        let original = cursor.table()?;
        return (cursor.eat(")") == is_enclosed && cursor.is_at_end()).then_some(Body::Like(original));
    }

    let clauses = element::parse_list(cursor)?
        .into_iter()
        .map(Clause::from)
        .collect();
    let mut options = TableOptions::default();
    while options.read(cursor)? {
        cursor.eat(",");
    }
    if cursor.eat("PARTITION BY") {
        element::skip_partitioning(cursor)?;
    }

    cursor.is_at_end().then(|| {
        Body::Definition(Alteration {
            clauses,
            options,
            ..Alteration::default()
        })
    })
}
