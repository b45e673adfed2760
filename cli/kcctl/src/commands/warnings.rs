//! Prints configuration warnings. They go to standard error, so that scripts can keep reading standard output.

use crate::api::ConfigWarning;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

impl Session<'_> {
    /// Fetches the warnings of a stored connector. A failed request is printed as a warning and does not fail the
    /// command.
    pub(crate) async fn warnings_of(&self, name: &str) -> Vec<ConfigWarning> {
        self.cluster.warnings(name).await.unwrap_or_else(|error| {
            let text = format!("could not check the settings of connector \"{name}\": {error}");
            self.printer.warning(&sanitize_line(&text));
            Vec::new()
        })
    }

    /// Prints the warnings that this command has not printed yet.
    pub(crate) fn print_warnings(&self, name: &str, warnings: &[ConfigWarning]) {
        let mut printed = self.printed_warnings.borrow_mut();
        for warning in warnings {
            let printed = printed.entry(name.to_owned()).or_default();
            // Match by substring, because the warning of a stored connector may add a fix, or the names of the workers
            // that report it.
            let is_same =
                |old: &ConfigWarning| old.key == warning.key && warning.message.contains(&old.message);
            if printed.iter().any(is_same) {
                continue;
            }
            printed.push(warning.clone());
            self.printer
                .warning(&format!("{}: {warning}", sanitize_line(name)));
        }
    }
}
