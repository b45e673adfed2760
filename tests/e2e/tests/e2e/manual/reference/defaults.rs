//! The defaults that differ from the originals'.

use towpath_types::defaults::CHANGED_DEFAULTS;

use super::Blocks;
use crate::manual::markdown::{code, table};

pub(super) fn blocks() -> Blocks {
    let rows = CHANGED_DEFAULTS.iter().map(|changed| {
        [
            changed.subject.to_owned(),
            changed.behavior.to_owned(),
            changed.harm.to_owned(),
            code(&format!("{}={}", changed.key, changed.original)),
        ]
    });
    let headings = [
        "plugin",
        "in Towpath",
        "with the original's default",
        "to restore it",
    ];
    Blocks::from([("changed defaults".to_owned(), table(headings, rows))])
}
