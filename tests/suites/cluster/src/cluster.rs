//! The processes of a run, each in its own network namespace: three nodes, three workers and Kafka.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Mutex;
use towpath_testkit::binary;
use towpath_testkit::process::ProcessError;

use crate::broker::Broker;
use crate::clients::{Api, Grpc, Rest};
use crate::clock::{self, ClockError};
use crate::disk::{Disk, DiskError};
use crate::names::{NameServer, host_name};
use crate::network::Network;
use crate::plan::{Delivery, Machine, NODES, Plan, WORKERS};
use crate::program::{Program, ProgramError, Spec};
use crate::shell::ShellError;
use crate::watch::Watch;

const REST_PORT: u16 = 8083;
const GRPC_PORT: u16 = 7083;
const PEER_PORT: u16 = 7084;
/// Where exactly-once sources keep their offsets.
pub(crate) const OFFSETS: &str = "offsets";
pub(crate) const OFFSETS_PARTITIONS: u32 = 5;
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

/// The processes could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Shell(#[from] ShellError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("the address of a node cannot be used")]
    Address(#[from] tonic::transport::Error),
    #[error("could not write `{file}`")]
    Write {
        file: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("could not start the name server")]
    NameServer(#[source] std::io::Error),
    #[error(transparent)]
    Clock(#[from] ClockError),
}

/// The processes, disks and network of a run. Dropping it stops and removes them, in field order.
#[derive(Debug)]
pub struct Cluster {
    /// The Towpath processes. Each is locked for the duration of any fault that affects it.
    pub programs: BTreeMap<Machine, Mutex<Program>>,
    pub broker: Mutex<Broker>,
    /// The disks of the nodes that get a full-disk fault.
    pub disks: BTreeMap<usize, Disk>,
    pub names: NameServer,
    pub network: Network,
    folder: PathBuf,
}

struct Setting<'a> {
    plan: &'a Plan,
    folder: &'a Path,
    network: &'a Network,
    names: &'a NameServer,
    watch: &'a Arc<Watch>,
}

impl Cluster {
    /// Starts all processes, but waits only for the broker.
    ///
    /// # Errors
    /// If something cannot be created or started.
    pub async fn start(plan: &Plan, folder: &Path, watch: &Arc<Watch>) -> Result<Self, ClusterError> {
        let network = Network::create().await?;
        let names = NameServer::start(network.own_address(), folder).await;
        let names = names.map_err(ClusterError::NameServer)?;
        for node in 0..NODES {
            names.set_address(node, network.address(Machine::Node(node)));
        }

        let setting = Setting {
            plan,
            folder,
            network: &network,
            names: &names,
            watch,
        };

        let mut disks = BTreeMap::new();
        for node in (0..NODES).filter(|node| plan.fills_disk_of(*node)) {
            disks.insert(node, Disk::mount(data_of(folder, node)).await?);
        }

        let mut programs = BTreeMap::new();
        for node in 0..NODES {
            programs.insert(Machine::Node(node), Mutex::new(setting.node(node)?));
        }

        let broker = Broker::start(
            network.enter(Machine::Broker),
            network.address(Machine::Broker).to_string(),
            folder.join("services"),
            plan,
        );
        let broker = broker.await?;
        for worker in 0..WORKERS {
            let program = setting.worker(worker, &broker.bootstrap())?;
            programs.insert(Machine::Worker(worker), Mutex::new(program));
        }

        Ok(Self {
            programs,
            broker: Mutex::new(broker),
            disks,
            names,
            network,
            folder: folder.to_owned(),
        })
    }

    pub(crate) fn data_of(&self, node: usize) -> PathBuf {
        data_of(&self.folder, node)
    }

    /// # Errors
    /// When an address cannot be used.
    pub fn api(&self, folder: &Path) -> Result<Api, ClusterError> {
        let address = |node, port| format!("{}:{port}", self.network.api_address(node));
        let grpc = (0..NODES).map(|node| Grpc::new(&address(node, GRPC_PORT)));
        Ok(Api {
            rest: (0..NODES)
                .map(|node| Rest::new(format!("http://{}", address(node, REST_PORT))))
                .collect(),
            grpc: grpc.collect::<Result<_, _>>()?,
            template: source(&folder.join("nothing.txt"), "api"),
        })
    }
}

/// The configuration of a file source that writes to `topic`.
pub fn source(file: &Path, topic: &str) -> Vec<(String, String)> {
    let pairs = [
        ("connector.class", "FileStreamSource"),
        ("tasks.max", "1"),
        ("file", &file.to_string_lossy()),
        ("topic", topic),
        // Small batches make it more likely that a fault interrupts work in progress.
        ("batch.size", "20"),
    ];
    pairs
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .to_vec()
}

fn data_of(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("{}-data", Machine::Node(node)))
}

impl Setting<'_> {
    fn node(&self, node: usize) -> Result<Program, ClusterError> {
        let members: Vec<String> = (0..NODES)
            .map(|node| format!("{}={}:{PEER_PORT}/{GRPC_PORT}", node + 1, host_name(node)))
            .collect();
        let arguments = vec![
            format!("--node-id={}", node + 1),
            format!("--initial-members={}", members.join(",")),
            format!("--advertised-host={}", host_name(node)),
            format!("--rest-address=:{REST_PORT}"),
            format!("--grpc-address=:{GRPC_PORT}"),
            format!("--peer-address=:{PEER_PORT}"),
            format!("--data-dir={}", data_of(self.folder, node).display()),
        ];
        self.program(Machine::Node(node), "towpath-control-plane", arguments)
    }

    fn worker(&self, worker: usize, bootstrap: &str) -> Result<Program, ClusterError> {
        let machine = Machine::Worker(worker);
        let file = self.folder.join(format!("{machine}.properties"));
        std::fs::write(&file, self.properties(machine, bootstrap)).map_err(|source| ClusterError::Write {
            file: file.clone(),
            source,
        })?;
        self.program(machine, "towpath-worker", vec![file.display().to_string()])
    }

    fn properties(&self, machine: Machine, bootstrap: &str) -> String {
        let endpoints: Vec<String> = (0..NODES)
            .map(|node| format!("{}:{GRPC_PORT}", host_name(node)))
            .collect();
        let replicas = if self.plan.is_replicated { 3 } else { 1 };
        let exactly_once = match self.plan.delivery {
            Delivery::AtLeastOnce => String::new(),
            Delivery::ExactlyOnce => format!(
                "exactly.once.source.support=enabled\n\
                 offset.storage.topic={OFFSETS}\n\
                 offset.storage.partitions={OFFSETS_PARTITIONS}\n\
                 offset.storage.replication.factor={replicas}\n\
                 consumer.isolation.level=read_committed\n"
            ),
        };
        format!(
            "bootstrap.servers={bootstrap}\n\
             group.id=cluster\n\
             control.plane.endpoints={}\n\
             worker.id={machine}:8083\n\
             worker.admin.listener=127.0.0.1:0\n\
             key.converter={STRING}\n\
             value.converter={STRING}\n\
             offset.flush.interval.ms=500\n\
             consumer.heartbeat.interval.ms=1000\n\
             {exactly_once}",
            endpoints.join(",")
        )
    }

    fn program(&self, machine: Machine, name: &str, arguments: Vec<String>) -> Result<Program, ClusterError> {
        let log = self.folder.join(format!("{machine}.log"));
        self.watch.follow(machine, log.clone());
        let clock = if self.plan.sets_clock_of(machine) {
            let libraries = clock::libraries(self.folder)?;
            Some((self.folder.join(format!("{machine}.clock")), libraries))
        } else {
            None
        };
        let spec = Spec {
            machine,
            enter: [self.network.enter(machine), self.names.enter()].concat(),
            binary: binary(name)?,
            arguments,
            log,
            clock,
        };
        Ok(Program::start(spec, Arc::clone(self.watch))?)
    }
}
