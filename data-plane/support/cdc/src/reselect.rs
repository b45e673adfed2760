//! The settings of Debezium's `ReselectColumnsPostProcessor`, which reads missing values from the table.

use towpath_connector_kit::{SettingError, Values};

use crate::TableId;
use crate::filter::Patterns;
use crate::keys::NEEDS_JAVA;

const KEY: &str = "post.processors";
const CLASS: &str = "io.debezium.processors.reselect.ReselectColumnsPostProcessor";

#[derive(Clone, Debug)]
pub struct Reselect {
    included: Patterns,
    excluded: Patterns,
    pub reads_unavailable: bool,
    pub reads_nulls: bool,
    /// Whether the row is found by the record's key instead of the primary key.
    pub uses_event_key: bool,
    /// Whether a row that cannot be read fails the task.
    pub fails: bool,
}

impl Reselect {
    pub(crate) fn read<F>(values: &Values<'_, F>) -> Result<Option<Self>, SettingError> {
        let name = match values.list(KEY) {
            [] => return Ok(None),
            [name] => name,
            _ => {
                return Err(SettingError::new(
                    KEY,
                    format!("has more than one entry; {NEEDS_JAVA}"),
                ));
            }
        };

        let mut options = values.given.with_prefix(&format!("{KEY}.{name}."));
        if options.is_empty() {
            options = values.given.with_prefix(&format!("{name}."));
        }
        let text = |key: &str| options.get(key).unwrap_or_default().trim();
        if text("type") != CLASS {
            return Err(SettingError::new(
                KEY,
                format!("has `{name}`, but `{KEY}.{name}.type` is not `{CLASS}`; {NEEDS_JAVA}"),
            ));
        }

        let is = |key: &str, word: &str| text(key).eq_ignore_ascii_case(word);
        Ok(Some(Self {
            included: Patterns::parse(KEY, text("reselect.columns.include.list"))?,
            excluded: Patterns::parse(KEY, text("reselect.columns.exclude.list"))?,
            reads_unavailable: !is("reselect.unavailable.values", "false"),
            reads_nulls: !is("reselect.null.values", "false"),
            uses_event_key: is("reselect.use.event.key", "true"),
            fails: is("reselect.error.handling.mode", "fail"),
        }))
    }

    pub fn admits(&self, table: &TableId, column: &str) -> bool {
        let name = format!("{table}:{column}");
        if self.included.is_empty() {
            !self.excluded.matches(&name)
        } else {
            self.included.matches(&name)
        }
    }
}
