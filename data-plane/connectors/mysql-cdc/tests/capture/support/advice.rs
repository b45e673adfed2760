//! Applies the fixes in messages as they are printed.

use super::Database;

/// The first `key=value` that a message advises to set.
pub(crate) fn advised_setting(message: &str) -> (&str, &str) {
    let mut quoted = message.split("set `").skip(1);
    let setting = quoted.find_map(|rest| rest.split_once('`')?.0.split_once('='));
    setting.unwrap_or_else(|| panic!("no setting in {message}"))
}

impl Database {
    pub(crate) async fn run_advised_sql(&mut self, message: &str) {
        let quoted = message
            .split_once("run `")
            .and_then(|(_, rest)| rest.split_once(";`"));
        // A list of statements ends the message.
        let sql = quoted
            .map(|(sql, _)| sql)
            .or_else(|| Some(message.split_once("run: ")?.1));
        self.sql(sql.unwrap_or_else(|| panic!("no SQL in {message}")))
            .await;
    }
}
