//! A mock registry with scripted responses.

use towpath_testkit::http::{Mock, reply};

/// `answer` maps `METHOD /path?query` to a status and a body. For a redirect, the body is also the `Location`.
pub(crate) fn start(answer: fn(&str) -> (u16, &'static str)) -> Mock {
    Mock::start(move |request| match answer(&request.line()) {
        (status @ 300..400, body) if !body.is_empty() => reply(status, body).header("location", body),
        (status, body) => reply(status, body),
    })
}
