//! Serves the web UI at `/ui`. The files in the `ui` folder are embedded in the binary.

use axum::response::{IntoResponse, Redirect, Response};
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use towpath_types::secrets::password_field_pattern;

use super::operation::{Answer, Call, Content, Executor, Operation};
use crate::guard::Need;
use crate::rest::reply::RestError;

/// The Content Security Policy: no inline or cross-origin content. With no Trusted Types policy allowed, the browser
/// refuses to parse any string as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const INDEX: &str = include_str!("../../ui/index.html");

macro_rules! files {
    ($($media_type:literal: $($name:literal),+;)+) => {
        &[$($(($name, $media_type, include_str!(concat!("../../ui/", $name))),)+)+]
    };
}

/// The embedded files: name, media type and content.
const FILES: &[(&str, &str, &str)] = files! {
    "application/json": "examples.json";
    "text/css; charset=utf-8": "form.css";
    "text/javascript; charset=utf-8": "catalog.js", "groups.js", "guide.js", "preview.js", "review.js", "samples.js";
    "image/svg+xml": "icon.svg";
    "text/css; charset=utf-8": "style.css", "cluster.css";
    "text/javascript; charset=utf-8":
        "api.js", "charts.js", "cluster.js", "configure.js", "connector.js", "dom.js", "editor.js", "events.js",
        "feedback.js", "fields.js", "letters.js", "log.js", "login.js", "main.js", "offsets.js", "records.js",
        "messages.js", "permissions.js", "replay.js", "session.js",
        "tasks.js", "widgets.js";
    "text/css; charset=utf-8": "connector.css";
    "text/javascript; charset=utf-8":
        "diff.js", "form-dialog.js", "history.js", "limits.js", "load-history.js", "loggers.js", "placement.js", "runs.js";
    "text/javascript; charset=utf-8":
        "bulk.js", "cells.js", "flows.js", "gauge.js", "overview.js", "rebalance.js", "sections.js", "tenants.js",
        "health.js", "topology.js", "workers.js";
    "text/css; charset=utf-8": "records.css", "tables.css";
    "text/javascript; charset=utf-8":
        "backfill.js", "json-view.js", "record-list.js", "record-view.js", "table-list.js", "table-patterns.js",
        "table-picker.js", "verify.js";
    "text/css; charset=utf-8": "pipelines.css";
    "text/javascript; charset=utf-8":
        "pipeline.js", "pipeline-actions.js", "pipeline-findings.js", "pipeline-form.js", "pipeline-tables.js",
        "pipelines.js", "table-globs.js";
};

pub(super) fn operations() -> Vec<Operation> {
    // The UI files need no login and no leader, because they are the same in every cluster and include the login form.
    let page = |route, id, media_types| {
        Operation::new("page", Need::NoLogin)
            .runs_on(Executor::Receiver)
            .rest(route, id, file)
            .not_in_kafka_connect()
            .responds(200, "The file. No login is needed.", Content::File(media_types))
    };
    vec![
        page("GET /ui", "getPage", &["text/html"]).summary("Get the web UI"),
        page(
            "GET /ui/{name}",
            "getPageFile",
            &["text/javascript", "text/css", "image/svg+xml", "application/json"],
        )
        .summary("Get a file of the web UI"),
    ]
}

/// Serves an embedded file, or `index.html` if the path names none.
async fn file(call: Call) -> Answer {
    if call.name.is_empty() {
        // Redirect `/ui/` to `/ui`, because the UI's links are relative to `/ui`, which lets it work behind a proxy
        // with a path prefix.
        if call.path.ends_with('/') {
            return Ok(Redirect::temporary("../ui").into_response());
        }
        return Ok(serve("text/html; charset=utf-8", INDEX));
    }
    if call.name == "secrets.js" {
        // Generate the pattern for secret keys, so that the UI does not keep its own list of them.
        let module = format!("export const SECRET = /{}/i;\n", password_field_pattern());
        return Ok(serve("text/javascript; charset=utf-8", module));
    }
    let found = FILES.iter().find(|(known, ..)| *known == call.name);
    let (_, media_type, content) = found.ok_or(RestError::NoSuchPath)?;
    Ok(serve(media_type, *content))
}

fn serve(media_type: &'static str, content: impl IntoResponse) -> Response {
    let headers = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // Make browsers revalidate, because a cached copy must not survive an upgrade, and the files are small.
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers, content).into_response()
}
