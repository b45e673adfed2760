//! Performs one scenario in one system, as a user would: through the REST API, and by writing to the sink's topic.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};
use towpath_testkit::topics::{self, Message};

use super::rules::{self, Kafka};
use super::scenario::{Action, Kind, Scenario, Variant};
use super::trace::{Call, Mark, Position, Trace};
use crate::Outcome;
use crate::records::{Topics, outgoing};
use crate::systems::{Request, Rest, Side, Systems};

/// How long each step may take. Kafka Connect starts and stops the tasks of all scenarios on one thread.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The limit on restarts. It exceeds what the steps of any script can cause, even if an outdated status adds some.
const MAX_RESTARTS: usize = 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// How long a connector stays paused.
const PAUSE: Duration = Duration::from_millis(1200);
/// The number of records that a sink's partition gets at a time.
const FEED: i64 = 4;

pub(super) struct Run<'s> {
    scenario: &'s Scenario,
    rest: &'s Rest,
    kafka: &'s str,
    /// The name of the connector and of its topic.
    name: String,
    config: Json,
    tasks: usize,
    pub(super) trace: Trace,
    /// The end offsets of a sink's busy and quiet partition.
    ends: [i64; 2],
    /// The records that a sink must write.
    fed: BTreeSet<Position>,
}

impl<'s> Run<'s> {
    pub(super) fn new(systems: &'s Systems, scenario: &'s Scenario, side: Side) -> Self {
        let environment = &systems.environment;
        let name = format!("calls-{}-{}{}", environment.run, side.letter(), scenario.seed);
        let journal = environment.folder.join(format!("{name}.journal"));
        let mut config = scenario.config(&name);
        config["oracle.journal"] = json!(journal);
        Self {
            scenario,
            rest: systems.rest(side),
            kafka: &environment.kafka,
            name,
            config,
            tasks: 1,
            trace: Trace::new(journal),
            ends: [0, 0],
            fed: BTreeSet::new(),
        }
    }

    pub(super) async fn perform(&mut self) -> Outcome<Kafka> {
        let performed = self.perform_actions().await;
        self.request("DELETE", "", None).await?;
        performed?;
        self.result().await
    }

    async fn perform_actions(&mut self) -> Outcome<()> {
        self.create_topics().await?;
        self.configure().await?;
        self.await_running(0).await?;
        self.feed(0).await?;
        self.await_progress().await?;

        for (wait_ms, action) in &self.scenario.actions {
            self.feed(0).await?;
            sleep(Duration::from_millis(*wait_ms)).await;
            self.act(*action).await?;
        }

        self.feed(0).await?;
        self.await_progress().await?;
        self.stop().await
    }

    async fn act(&mut self, action: Action) -> Outcome<()> {
        self.trace.refresh()?;
        let now = self.trace.lines;
        match action {
            Action::Pause | Action::RestartPaused => {
                self.pause(action == Action::RestartPaused).await?;
                self.await_running(0).await
            }
            Action::Restart => {
                self.restart_last_task().await?;
                self.await_running(now).await
            }
            Action::Reconfigure | Action::Scale => {
                if action == Action::Scale {
                    self.tasks = 3 - self.tasks;
                }
                self.config["oracle.revision"] = json!(now.to_string());
                self.configure().await?;
                self.await_running(now).await
            }
            Action::Stop => {
                self.stop().await?;
                self.feed(1).await?;
                self.resume().await?;
                self.await_running(now).await
            }
        }
    }

    async fn create_topics(&mut self) -> Outcome<()> {
        let topics = topics::Topics::new(self.kafka);
        let Kind::Sink(sink) = &self.scenario.kind else {
            return Ok(topics.create(&self.name, 1, "delete").await?);
        };
        topics.create(&self.name, 2, "delete").await?;

        let dead_letters = format!("{}-dead", self.name);
        if sink.has_dead_letters() {
            topics.create(&dead_letters, 1, "delete").await?;
        }
        if sink.variant == Variant::FullDeadLetters {
            topics
                .configure(&dead_letters, "max.message.bytes", "100")
                .await?;
        }
        if sink.variant == Variant::Latest {
            self.feed(1).await?;
            self.fed.clear();
        }
        Ok(())
    }

    /// Writes records to a sink's partition. Each has its position as the key.
    async fn feed(&mut self, partition: u8) -> Outcome<()> {
        let Kind::Sink(sink) = &self.scenario.kind else {
            return Ok(());
        };
        let end = &mut self.ends[usize::from(partition)];
        let offsets = *end..*end + FEED;
        *end = offsets.end;

        let mut records = Vec::new();
        for offset in offsets {
            let value = if sink.is_invalid(offset) { "invalid" } else { "1" };
            let key = rules::key_of((partition.into(), offset));
            let mut record = outgoing(&self.name, Some(key.into()), Some(value.into()), None, Vec::new());
            record.partition = Some(partition.into());
            records.push(record);
            self.fed.insert((partition.into(), offset));
        }
        Topics::new(self.kafka).write(&records).await
    }

    async fn configure(&mut self) -> Outcome<()> {
        self.config["tasks.max"] = json!(self.tasks.to_string());
        self.request("PUT", "/config", Some(self.config.clone())).await
    }

    async fn restart_last_task(&self) -> Outcome<()> {
        let path = format!("/tasks/{}/restart", self.tasks - 1);
        self.request("POST", &path, None).await
    }

    async fn pause(&mut self, restarts: bool) -> Outcome<()> {
        self.request("PUT", "/pause", None).await?;
        self.until("the tasks are paused", |_, status| {
            let states = task_states(status);
            !states.is_empty() && states.iter().all(|state| ["PAUSED", "FAILED"].contains(state))
        })
        .await?;
        self.trace.mark(Mark::Paused)?;

        self.feed(0).await?;
        if restarts {
            self.restart_last_task().await?;
        }
        sleep(PAUSE).await;
        self.resume().await
    }

    async fn stop(&mut self) -> Outcome<()> {
        self.request("PUT", "/stop", None).await?;
        self.until("the connector has stopped", |run, status| {
            let has_tasks = !task_states(status).is_empty() || !run.live_tasks().is_empty();
            status["connector"]["state"] == "STOPPED" && !has_tasks
        })
        .await?;
        self.trace.mark(Mark::Stopped)
    }

    async fn resume(&mut self) -> Outcome<()> {
        self.trace.mark(Mark::Resuming)?;
        self.request("PUT", "/resume", None).await
    }

    /// Returns the calls of the tasks whose `stop` has not ended.
    fn live_tasks(&self) -> Vec<Vec<&Call>> {
        let mut tasks = self.trace.tasks();
        tasks.retain(|calls| !calls.iter().any(|call| call.name == "stop" && call.end.is_some()));
        tasks
    }

    /// Waits until all tasks run and have their partitions, and one of them has started after line `since`.
    async fn await_running(&mut self, since: usize) -> Outcome<()> {
        self.until_restarting("the tasks run", |run, status| {
            let tasks = run.live_tasks();
            let has_work = |calls: &Vec<&Call>| match &run.scenario.kind {
                Kind::Source(_) => calls.iter().any(|call| call.name == "poll"),
                Kind::Sink(_) => rules::open_partitions(calls).len() == 2 / run.tasks,
            };
            status["connector"]["state"] == "RUNNING"
                && task_states(status) == vec!["RUNNING"; run.tasks]
                && tasks.len() == run.tasks
                && tasks.iter().all(has_work)
                && tasks.iter().any(|calls| calls[0].line > since)
        })
        .await
    }

    /// Waits until a sink has written all records, or a source has been polled some more.
    async fn await_progress(&mut self) -> Outcome<()> {
        let polls = |run: &Self| run.trace.calls.iter().filter(|call| call.name == "poll").count();
        let before = polls(self);
        self.until_restarting("every record is written", |run, _| match &run.scenario.kind {
            Kind::Source(_) => polls(run) > before + 2,
            Kind::Sink(sink) => rules::unwritten(sink, &run.trace, &run.fed).is_empty(),
        })
        .await
    }

    /// Like [`Self::until`], but restarts whatever fails meanwhile.
    async fn until_restarting(&mut self, what: &str, is_done: impl Fn(&Self, &Json) -> bool) -> Outcome<()> {
        let has_failed_task = |status: &Json| task_states(status).contains(&"FAILED");
        let has_failed = |status: &Json| status["connector"]["state"] == "FAILED" || has_failed_task(status);
        for _ in 0..MAX_RESTARTS {
            let status = self
                .until(what, |run, status| has_failed(status) || is_done(run, status))
                .await?;
            if !has_failed(&status) {
                return Ok(());
            }

            self.restart_failed(has_failed_task(&status)).await?;
        }
        Err(format!("it keeps failing before {what}").into())
    }

    /// Restarts what has failed, and waits for its `start`. The status stays FAILED for a while, and a second restart
    /// during a start blocks Kafka Connect.
    async fn restart_failed(&mut self, is_task: bool) -> Outcome<()> {
        if is_task {
            self.trace.mark(Mark::TaskFailed)?;
        }
        let now = self.trace.lines;
        let start = if is_task { "start" } else { "connectorStart" };
        self.request("POST", "/restart?includeTasks=true&onlyFailed=true", None)
            .await?;

        self.until("the restart", |run, status| {
            let has_started = run
                .trace
                .calls
                .iter()
                .any(|call| call.line > now && call.name == start);
            // Nothing is restarted if the status was already outdated.
            let is_running = task_states(status).iter().all(|state| *state == "RUNNING");
            has_started || (is_running && status["connector"]["state"] == "RUNNING")
        })
        .await?;
        sleep(CHECK_INTERVAL).await;
        Ok(())
    }

    /// Waits for a condition of the trace and the status, and returns that status.
    async fn until(&mut self, what: &str, is_done: impl Fn(&Self, &Json) -> bool) -> Outcome<Json> {
        let path = format!("/connectors/{}/status", self.name);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = self.rest.get(&path).await.unwrap_or_default();
            self.trace.refresh()?;
            if is_done(self, &status) {
                return Ok(status);
            }
            if Instant::now() > deadline {
                return Err(format!("timed out waiting until {what}; the status is {status}").into());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Sends a request about the connector. Kafka Connect rejects requests during its rebalances, so they are repeated.
    async fn request(&self, method: &str, path: &str, body: Option<Json>) -> Outcome<()> {
        let request = Request::new(method, &format!("/connectors/{}{path}", self.name), body);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let answer = self.rest.send(&request).await?;
            if answer.status < 300 {
                return Ok(());
            }
            if answer.status == 400 || Instant::now() > deadline {
                return Err(format!("{}: {}", request.request, answer.body).into());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn result(&self) -> Outcome<Kafka> {
        let topic = match &self.scenario.kind {
            Kind::Source(_) => self.name.clone(),
            Kind::Sink(_) => format!("{}-dead", self.name),
        };
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();

        let mut result = Kafka {
            fed: self.fed.clone(),
            ..Kafka::default()
        };
        for record in topics::Topics::new(self.kafka).read(vec![topic]).await? {
            match &self.scenario.kind {
                Kind::Source(_) => result
                    .written
                    .push((text(record.payload()).parse()?, record.offset())),
                Kind::Sink(_) => drop(result.dead_letters.insert(text(record.key()))),
            }
        }
        Ok(result)
    }
}

fn task_states(status: &Json) -> Vec<&str> {
    let tasks = status["tasks"].as_array().into_iter().flatten();
    tasks.filter_map(|task| task["state"].as_str()).collect()
}
