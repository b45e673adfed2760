//! The errors that are the fault of one row, so that its record is a bad record. Each database maps its own codes to
//! these. Any other error concerns the table or the server, and would reject valid records too.

use towpath_sql_client::error::{Awaited, DbError, RowError};

use super::store::Action;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowFault {
    Null,
    /// The row has no field for a column without a default.
    NoField,
    Duplicate,
    MissingParent,
    HasChildren,
    Check,
    TooLong,
    TooLarge,
    OutOfRange,
    Unreadable,
    Character,
    RowSecurity,
    ViewCheck,
    Trigger,
    /// A trigger requires another row, and has found none.
    TriggerLookup,
    /// Another fault of a value, such as a zero that a generated column divides by.
    Value,
    /// An [`Action::Patch`] has found no row. Its record is skipped, and is not a bad record.
    MissingRow,
}

impl RowFault {
    /// `detail`, such as the name of a constraint, must not contain a value of the row.
    pub(crate) fn error(self, action: Option<Action>, column: Option<&str>, detail: Option<&str>) -> DbError {
        let mut problem = self.cause(action).to_owned();
        problem.extend(detail.map(|detail| format!(" ({detail})")));
        problem.extend(self.advice(action).map(|advice| format!("; {advice}")));

        let awaits = match self {
            Self::MissingParent | Self::HasChildren | Self::TriggerLookup => Some(Awaited::OtherRow),
            Self::MissingRow => Some(Awaited::SameRow),
            _ => None,
        };
        DbError::Row(RowError {
            awaits,
            ..RowError::new(column, problem)
        })
    }

    fn cause(self, action: Option<Action>) -> &'static str {
        match self {
            Self::Null => "must not be null",
            Self::NoField => "has no default, and the record has no field for it",
            Self::Duplicate if matches!(action, Some(Action::Upsert | Action::Update | Action::Patch)) => {
                "a row with another key already has one of its unique values"
            }
            Self::Duplicate => "a row with the same key already exists",
            Self::MissingParent => "the row that it refers to does not exist",
            Self::HasChildren => "another row refers to it",
            Self::Check => "a constraint of the table does not allow the row",
            Self::TooLong => "a text is longer than its column allows",
            Self::TooLarge => "a value is too large for an index or a row",
            Self::OutOfRange => "a number is too large for its column",
            Self::Unreadable => "a value cannot be read as the type of its column",
            Self::Character => "a text holds a character that its column cannot store",
            Self::RowSecurity => "a row security policy does not allow the row",
            Self::ViewCheck => "the check option of the view does not allow the row",
            Self::Trigger | Self::TriggerLookup => "a trigger or function refuses the row",
            Self::Value => "the database rejects its values",
            Self::MissingRow => {
                "the update omits an unchanged large value, and the table has no row to take it from"
            }
        }
    }

    fn advice(self, action: Option<Action>) -> Option<&'static str> {
        Some(match self {
            Self::Null => "make it nullable, or give the field a default",
            Self::NoField => "add a default or the field",
            Self::Duplicate if action == Some(Action::Insert) => {
                "use `insert.mode` `upsert` if later records replace earlier ones"
            }
            Self::TooLong => "make the column longer",
            Self::TooLarge => "drop the index, or shorten the value",
            Self::OutOfRange => "use a wider type",
            Self::Unreadable => "change the column, or convert the field with the `Cast` transform",
            _ => return None,
        })
    }
}

/// The error for a row that no partition takes. It is the table's fault, because a new month rejects all its rows.
pub(crate) fn missing_partition() -> DbError {
    DbError::Missing(
        "no partition of the table takes a row; create its partition, or one that takes all other rows"
            .to_owned(),
    )
}
