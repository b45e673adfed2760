//! The worker process: its session with the control plane, the units (connector instances and tasks) assigned to it,
//! and the plugins of this build.
//!
//! [`run`] is the whole program. To build a custom worker, call it with [`plugins`] plus your own. `towpath dev` and
//! `towpath standalone` use [`Worker::start`] to run a worker in the same process as the control plane.

mod admin;
mod answers;
mod dry_run;
mod environment;
mod file_limit;
mod kafka;
mod levels;
mod log4j;
mod log_lines;
mod logging;
mod memory;
mod metrics;
mod outbox;
mod ports;
mod program;
mod providers;
mod reconcile;
pub mod registry;
mod rest;
mod security;
mod session;
pub mod settings;
#[cfg(test)]
mod tests;
mod thread;
mod verifications;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use towpath_config::secrets::Masking;
use towpath_config::worker_config::ExactlyOnceSource;
use towpath_config::worker_config::keys::LOG_MAX_BYTES;
use towpath_kafka_api::{KafkaClients, NewTopic};
use towpath_runtime::limits::{Limits, MemoryBudget, RateLimits};
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::Environment;
use towpath_telemetry::metrics::Samples;
use tracing::{info, warn};

pub use environment::{Role, variables};
pub use file_limit::raise as raise_file_limit;
pub use log_lines::log_lines;
pub use logging::log_filter;
pub use metrics::write_disk_full;
pub use program::run;
pub use registry::plugins;
pub use rest::ListenError;
pub use security::WorkerSecurity;
pub use session::Identity;
pub use settings::{SettingsError, WorkerSettings, read_properties};
pub use thread::task_runtime;
/// Finds and drops the slots of a pipeline whose files are lost, for `towpath replicate --remove`.
#[cfg(feature = "postgres-cdc")]
#[doc(hidden)]
pub use towpath_postgres_cdc::leftovers as postgres_leftovers;

use crate::answers::{Answering, Answers};
use crate::kafka::KafkaWatch;
use crate::metrics::{Membership, Metrics, Names};
use crate::outbox::Outbox;
use crate::ports::{HeldPorts, Ports};
use crate::reconcile::{Departure, Reconciler, Wanted};
use crate::session::{Assigned, CopyRelay, HealthReporter, LimitReports, Session, SessionOutputs};
use crate::thread::DedicatedThread;
use crate::verifications::Verifications;

/// The version of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How long the session may take to send its final messages at shutdown.
const SESSION_STOP: Duration = Duration::from_secs(1);

/// Why a worker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("the admin port cannot listen on {address}; choose another with `worker.admin.listener`")]
    AdminPort {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("a thread of the worker cannot be started")]
    Thread(#[source] std::io::Error),
}

/// A worker that has not been started yet.
pub struct Worker {
    pub settings: WorkerSettings,
    pub clients: Arc<dyn KafkaClients>,
}

/// A handle to a running worker.
#[derive(Debug)]
pub struct RunningWorker {
    pub admin_address: Option<SocketAddr>,
    environment: Box<Environment>,
    metrics: Box<Metrics>,
    registered: watch::Receiver<bool>,
    stop_units: CancellationToken,
    stop_session: CancellationToken,
    units: JoinSet<()>,
    rest: JoinSet<()>,
    _ports: HeldPorts,
    _masking: Masking,
    /// The dedicated threads. This must be the last field, so that they are dropped after the tasks that run on them.
    _threads: [DedicatedThread; 2],
}

impl std::fmt::Debug for Worker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Worker")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl Worker {
    /// Starts the worker. Returns once the ports are bound, without waiting for the control plane. Connectors and tasks
    /// run on the caller's Tokio runtime.
    ///
    /// # Errors
    /// If a port cannot be bound or a thread cannot be started.
    pub fn start(self) -> Result<RunningWorker, WorkerError> {
        let ports = Ports::open(&self.settings)?;
        let thread = DedicatedThread::start("reconciler").map_err(WorkerError::Thread)?;
        // The session has a thread to itself, because work that grows with the number of tasks would delay heartbeats.
        let session_thread = DedicatedThread::start("session").map_err(WorkerError::Thread)?;

        let outbox = Arc::new(Outbox::default());
        let departure = Departure::default();
        let settings = &self.settings;
        let runtime = &thread.runtime;
        let environment = self.environment(&outbox);
        let cluster_id = Arc::new(OnceLock::new());

        let (wanted_sender, wanted) = watch::channel(Arc::new(Wanted::default()));
        let (lease_sender, lease) = watch::channel(None);
        let (registered_sender, registered) = watch::channel(false);
        let (kafka_error_sender, kafka_error) = watch::channel(None);
        let (control_plane_sender, control_plane) = watch::channel(None);

        let reconciler = Reconciler::new(
            environment.clone(),
            Arc::clone(&outbox),
            wanted,
            lease,
            settings.lease_lost_policy,
            departure.clone(),
        );
        let membership = reconciler.membership();
        let metrics = self.metrics(&environment, membership, &registered, &cluster_id, &kafka_error);

        let session = Session {
            nodes: session::Nodes::new(&settings.security.dialer, &settings.control_plane_endpoints),
            dialer: settings.security.dialer.clone(),
            identity: self.identity(&cluster_id, &ports),
            clients: Arc::clone(&self.clients),
            plugins: settings.plugins.subscribe(),
            failed_after_ms: settings.failed_after_ms,
            answers: self.answers(environment.clone(), &outbox),
            outbox,
            departure,
            limits: LimitReports::new(Arc::clone(&metrics.limits)),
            health: HealthReporter::new(Arc::clone(&metrics.diagnostics)),
            copies: CopyRelay::new(Arc::clone(metrics.diagnostics.copies())),
            kafka_error: kafka_error.clone(),
            assigned: Assigned::default(),
            outputs: SessionOutputs {
                wanted: wanted_sender,
                lease: lease_sender,
                registered: registered_sender,
                control_plane: control_plane_sender,
                membership: Arc::clone(&metrics.membership),
                verdicts: Arc::clone(&metrics.verdicts),
            },
        };

        let stop_units = CancellationToken::new();
        let stop_session = CancellationToken::new();
        let mut units = JoinSet::new();
        let mut rest = JoinSet::new();
        rest.spawn_on(metrics.clone().export(stop_session.clone()), runtime);
        if let Some(tls) = metrics.tls.clone() {
            rest.spawn_on(tls.warn_before_expiry(stop_session.clone()), runtime);
        }
        let memory = memory::follow(metrics.limits.clone(), stop_session.clone());
        rest.spawn_on(memory, runtime);
        let admin_address = ports.admin_address();
        let held_ports = ports.hold();
        ports.serve(metrics.clone(), control_plane, &mut rest, runtime, &stop_session);

        let kafka = self.kafka_watch(cluster_id, kafka_error_sender);
        rest.spawn(registry::follow(settings.clone(), stop_units.clone()));
        rest.spawn(session.answers.verifications().supervise(stop_units.clone()));
        rest.spawn(kafka.run(stop_session.clone()));
        units.spawn_on(reconciler.run(stop_units.clone()), runtime);
        rest.spawn_on(session.run(stop_session.clone()), &session_thread.runtime);
        info!(worker = settings.worker_id, version = VERSION, "worker ready");

        Ok(RunningWorker {
            admin_address,
            environment: Box::new(environment),
            metrics: Box::new(metrics),
            registered,
            stop_units,
            stop_session,
            units,
            rest,
            _ports: held_ports,
            _masking: self.settings.masking,
            _threads: [thread, session_thread],
        })
    }

    fn answers(&self, environment: Environment, outbox: &Arc<Outbox>) -> Answers {
        Answers::new(Answering {
            readers: Arc::new(tokio::sync::Semaphore::new(answers::MAX_READERS)),
            group_lags: Arc::default(),
            usage: Arc::default(),
            shadows: Arc::default(),
            prepared: Arc::default(),
            verifications: Arc::new(Verifications::new(environment.clone(), towpath_verify::run)),
            environment,
            defaults: Arc::clone(&self.settings.defaults),
            outbox: Arc::clone(outbox),
            began: Instant::now(),
        })
    }

    fn kafka_watch(
        &self,
        cluster_id: Arc<OnceLock<String>>,
        error: watch::Sender<Option<String>>,
    ) -> KafkaWatch {
        if self.settings.runtime.lacks_kafka {
            // Report no ID, so that the control plane later accepts any Kafka cluster.
            cluster_id.get_or_init(String::new);
        }
        KafkaWatch {
            clients: Arc::clone(&self.clients),
            cluster_id,
            offsets_topic: offsets_topic(&self.settings, &*self.clients),
            offsets_warning: std::sync::Once::new(),
            error,
        }
    }

    fn metrics(
        &self,
        environment: &Environment,
        membership: Arc<Membership>,
        registered: &watch::Receiver<bool>,
        cluster_id: &Arc<OnceLock<String>>,
        kafka_error: &watch::Receiver<Option<String>>,
    ) -> Metrics {
        Metrics {
            worker_id: self.settings.worker_id.as_str().into(),
            began: Instant::now(),
            diagnostics: Arc::clone(&environment.diagnostics),
            limits: Arc::clone(&environment.limits),
            clients: Arc::clone(&self.clients),
            membership,
            verdicts: Arc::default(),
            registered: registered.clone(),
            kafka_error: kafka_error.clone(),
            kafka_cluster_id: Arc::clone(cluster_id),
            tls: self.settings.security.dialer.tls().cloned(),
        }
    }

    fn environment(&self, outbox: &Arc<Outbox>) -> Environment {
        let settings = &self.settings;
        if settings.local_log.is_none() && settings.config.contains_key(LOG_MAX_BYTES) {
            warn!("`{LOG_MAX_BYTES}` (`--log-limit`) has no effect, because this worker uses Kafka");
        }

        Environment {
            plugins: Plugins {
                set: settings.plugins.clone(),
                worker: Arc::clone(&settings.config),
            },
            clients: Arc::clone(&self.clients),
            local_log: settings.local_log.clone(),
            offsets: Arc::clone(outbox) as _,
            reports: Arc::clone(outbox) as _,
            resolve: Arc::clone(&settings.resolve),
            settings: settings.runtime,
            offsets_in_kafka: settings.offsets_in_kafka.clone(),
            fences: Arc::default(),
            tenant: None,
            topic_reads: Arc::default(),
            limits: Arc::new(Limits {
                rates: RateLimits::default(),
                memory: MemoryBudget::new(settings.memory_budget),
            }),
            diagnostics: Arc::default(),
            requests: Arc::default(),
            traces: towpath_telemetry::record_traces(),
        }
    }

    fn identity(&self, cluster_id: &Arc<OnceLock<String>>, ports: &Ports) -> Identity {
        Identity {
            worker_id: self.settings.worker_id.clone(),
            version: VERSION.to_owned(),
            group_id: self.settings.group_id.clone(),
            kafka_cluster_id: Arc::clone(cluster_id),
            member_tag: self.clients.member_tag(),
            labels: self.settings.labels.clone().into_iter().collect(),
            process_id: format!("{:032x}", rand::random::<u128>()),
            plugins: registry::registered(&self.settings.plugins.current()),
            ports: ports.numbers(),
        }
    }
}

/// The topic for source offsets, if source tasks cannot start without it.
fn offsets_topic(settings: &WorkerSettings, clients: &dyn KafkaClients) -> Option<NewTopic> {
    let offsets = settings.offsets_in_kafka.as_deref()?;
    let topic = offsets.topic.as_ref()?;
    let is_required = offsets.support == ExactlyOnceSource::Enabled || !clients.creates_internal_topics();
    is_required.then(|| topic.clone())
}

impl RunningWorker {
    /// The plugins, settings and shared state of this worker's tasks.
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Returns a function that writes this worker's metrics, for a process that serves them itself. It may block.
    pub fn metrics_writer(&self) -> impl Fn(&mut dyn Samples) + Send + Sync + use<> {
        let metrics = self.metrics.clone();
        move |out| metrics.write(Names::default(), out)
    }

    /// Waits until this worker is registered with the control plane.
    pub async fn wait_registered(&mut self) {
        // An error means that the session has ended, which only `stop` causes.
        let _ended = self.registered.wait_for(|registered| *registered).await;
    }

    /// Whether this worker is currently registered with the control plane.
    pub fn is_registered(&self) -> bool {
        *self.registered.borrow()
    }

    /// Stops all connectors and tasks gracefully and releases them to the control plane, then ends the session.
    pub async fn stop(mut self) {
        let log = log_lines::kept();
        let followers = log.map_or(0, |log| log.followers());
        self.stop_units.cancel();
        while self.units.join_next().await.is_some() {}
        if let Some(log) = log {
            log.wait_for_followers(followers).await;
        }
        self.stop_session.cancel();
        if timeout(SESSION_STOP, async {
            while self.rest.join_next().await.is_some() {}
        })
        .await
        .is_err()
        {
            warn!("the session did not end in time");
            self.rest.shutdown().await;
        }
        info!("worker stopped");
    }
}
