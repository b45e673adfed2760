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

    pub(crate) fn print_warnings(&self, name: &str, warnings: &[ConfigWarning]) {
        for warning in warnings {
            self.printer
                .warning(&format!("{}: {warning}", sanitize_line(name)));
        }
    }
}
