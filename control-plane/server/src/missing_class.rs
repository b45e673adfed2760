//! Explains why no worker offers a connector class.

use std::sync::Arc;

use towpath_types::missing_class::{install_advice, load_failure};
use towpath_types::spelling;

use crate::sessions::LiveSession;

/// Returns a worker's reason for failing to load the class, the class that was probably meant, or how to install it.
pub(crate) fn advice<'a>(workers: impl IntoIterator<Item = &'a Arc<LiveSession>>, class: &str) -> String {
    let workers: Vec<_> = workers.into_iter().collect();
    let failures = workers.iter().filter_map(|session| {
        let failure = load_failure(&session.offer.load_failures, class)?;
        Some(format!("On worker {}, {failure}", session.reporter.worker))
    });
    let installed = workers
        .iter()
        .flat_map(|session| &session.offer.plugins)
        .filter(|plugin| plugin.kind.is_connector())
        .map(|plugin| plugin.class.as_str());

    failures
        .min()
        .or_else(|| Some(format!("Did you mean `{}`?", similar_name(class, installed)?)))
        .or_else(|| install_advice(class))
        .unwrap_or_else(|| {
            "To add a connector, run `towpath plugin install` on each worker, or put it on `plugin.path`."
                .to_owned()
        })
}

/// Finds the installed class, or short name of a class, of which `name` is a misspelling.
fn similar_name<'a>(name: &str, classes: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let names = classes.flat_map(|class| {
        let simple = class.rsplit('.').next().unwrap_or(class);
        [class, simple, simple.strip_suffix("Connector").unwrap_or(simple)]
    });
    spelling::closest(name, names).filter(|similar| *similar != name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_class_is_corrected_in_the_form_that_was_typed() {
        let classes = [
            "a.file.FileStreamSinkConnector",
            "a.file.FileStreamSourceConnector",
        ];
        for (typed, expected) in [
            (
                "a.file.FileStreamSinkConector",
                Some("a.file.FileStreamSinkConnector"),
            ),
            ("FileStraemSinkConnector", Some("FileStreamSinkConnector")),
            ("filestreamsource", Some("FileStreamSource")),
            ("FileStreamSource", None),
            ("b.other.FileStreamSinkConnector", None),
        ] {
            assert_eq!(similar_name(typed, classes.into_iter()), expected, "{typed}");
        }
    }
}
