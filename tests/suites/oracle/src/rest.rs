//! Runs scripts of requests against the REST APIs of both systems, in lockstep.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};
use towpath_testkit::replay::adopt_changed_defaults;

use crate::Outcome;
use crate::answers::difference;
use crate::differences::wanted_answer;
use crate::systems::{Answer, Request, Side, Systems};

/// How long a change may take to become visible.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long the two systems' responses to a read may differ, since one system may be slower.
const CATCH_UP: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(50);

/// A placeholder in requests that is replaced with one name for Kafka Connect and another for Towpath. Scripts use it
/// to name resources that the two systems must not share.
const SIDE: &str = "{side}";
/// A placeholder for the run's directory.
const FOLDER: &str = "{folder}";

/// One line of the case table: a sequence of requests that depend on each other.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Script {
    pub(crate) note: String,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Step {
    #[serde(flatten)]
    pub(crate) request: Request,
    /// The request is repeated until both responses contain this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<String>,
}

impl Script {
    pub(crate) fn from_request(request: Request) -> Self {
        Self {
            note: String::new(),
            steps: vec![Step { request, until: None }],
        }
    }
}

/// A request whose answers differ.
#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) request: Request,
    pub(crate) what: String,
}

/// Runs all steps and returns the differences between the responses.
pub(crate) async fn run(systems: &Systems, script: &Script) -> Outcome<Vec<Difference>> {
    let mut differences = Vec::new();
    for step in &script.steps {
        let compared = compare(systems, step).await?;
        let is_over = compared.timed_out;
        if let Some(what) = compared.difference {
            let request = step.request.clone();
            differences.push(Difference { request, what });
        }
        if is_over {
            // Stop here, because the remaining steps depend on this one.
            break;
        }
    }
    Ok(differences)
}

struct Compared {
    difference: Option<String>,
    /// Whether the step timed out waiting for its `until` text.
    timed_out: bool,
}

async fn compare(systems: &Systems, step: &Step) -> Outcome<Compared> {
    let begun = Instant::now();
    let is_read = step.request.request.starts_with("GET");
    loop {
        let [java, towpath] = Side::BOTH.map(|side| ask(systems, side, &step.request));
        let (mut java, mut towpath) = futures::try_join!(java, towpath)?;
        // Change both responses, because a Java plugin keeps its own defaults in Towpath.
        let request = step
            .request
            .body
            .as_ref()
            .map(Json::to_string)
            .unwrap_or_default();
        for answer in [&mut java, &mut towpath] {
            adopt_changed_defaults(&mut answer.body, &request);
        }
        let is_there = |answer: &Answer| {
            let wanted = step.until.as_deref().unwrap_or_default();
            answer.body.to_string().contains(wanted)
        };
        let found = difference(&java, &towpath);
        let is_early = !(is_there(&java) && is_there(&towpath));
        let found = found.filter(|_| wanted_answer(&java, &towpath).is_none());
        let max_wait = if is_early { TIMEOUT } else { CATCH_UP };
        if !is_early && (found.is_none() || !is_read) || begun.elapsed() > max_wait {
            return Ok(Compared {
                difference: found.or_else(|| is_early.then(|| format!("neither came to {:?}", step.until))),
                timed_out: is_early,
            });
        }
        sleep(PAUSE).await;
    }
}

async fn ask(systems: &Systems, side: Side, request: &Request) -> Outcome<Answer> {
    let folder = &systems.environment.folder;
    let request = Request {
        request: request.request.clone(),
        body: request
            .body
            .as_ref()
            .map(|body| expand_placeholders(side, folder, body))
            .transpose()?,
        headers: request.headers.clone(),
    };

    let rest = systems.rest(side);
    let answer = rest.send(&request).await?;
    let text = |text: &str| {
        text.replace(&rest.base, "http://server")
            .replace(&named(side), SIDE)
            .replace(&folder.display().to_string(), FOLDER)
    };
    Ok(Answer {
        status: answer.status,
        location: answer.location.as_deref().map(text),
        body: serde_json::from_str(&text(&answer.body.to_string()))?,
    })
}

fn named(side: Side) -> String {
    format!("oracle-{}", side.letter())
}

fn expand_placeholders(side: Side, folder: &Path, body: &Json) -> Outcome<Json> {
    let folder = folder.display().to_string();
    let text = body
        .to_string()
        .replace(SIDE, &named(side))
        .replace(FOLDER, &folder);
    Ok(serde_json::from_str(&text)?)
}
