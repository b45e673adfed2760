//! A schema registry that only assigns IDs. All tables of a group share one subject, so their schemas must not be
//! checked for compatibility, and a real registry would spend more CPU time on them than the connectors do.

use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value as Json, json};
use towpath_testkit::http::{Mock, Options, reply, reply_json};

/// The schemas' texts. An ID is a position, counted from 1.
type Schemas = Arc<Mutex<Vec<String>>>;

pub(super) struct Registry {
    pub(super) url: String,
    schemas: Schemas,
    _server: Mock,
}

impl Registry {
    /// Starts a server that treats every request as a registration.
    pub(super) fn start() -> Self {
        let schemas = Schemas::default();
        let shared = Arc::clone(&schemas);
        let options = Options {
            discards_requests: true,
            ..Options::default()
        };
        let server = Mock::with_options(options, move |request| {
            let body: Json = serde_json::from_slice(&request.body).unwrap_or_default();
            match body["schema"].as_str() {
                Some(text) => reply_json(200, json!({ "id": register(&shared, text) })),
                None => reply(400, "no schema"),
            }
        });
        Self {
            url: format!("{}/apis/ccompat/v7", server.url),
            schemas,
            _server: server,
        }
    }

    pub(super) fn schema(&self, id: u32) -> Option<Json> {
        let schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        serde_json::from_str(schemas.get(usize::try_from(id).ok()?.checked_sub(1)?)?).ok()
    }
}

fn register(schemas: &Schemas, text: &str) -> usize {
    let mut schemas = schemas.lock().unwrap_or_else(PoisonError::into_inner);
    let position = schemas.iter().position(|known| known == text).unwrap_or_else(|| {
        schemas.push(text.to_owned());
        schemas.len() - 1
    });
    position + 1
}
