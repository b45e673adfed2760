//! Kafka brokers with three listeners each: a direct one, and a plaintext and a TLS one behind a delaying proxy.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use towpath_testkit::link::Link;
use towpath_testkit::{Process, Service, Services, free_port};

use super::cases::Case;
use crate::Outcome;

const READY: Duration = Duration::from_secs(180);
const CLUSTER_ID: &str = "dG93cGF0aC1iZW5jaG1hcg";

pub(super) struct Cluster {
    brokers: Vec<Broker>,
    /// The command that runs a class of Kafka's jars.
    java: Vec<String>,
    certificate: PathBuf,
    services: Services,
}

struct Broker {
    direct: String,
    plaintext: Link,
    tls: Link,
    process: Process,
}

impl Cluster {
    pub(super) async fn start(brokers: i32, folder: &Path) -> Outcome<Self> {
        let services = Services::private(&[Service::Toxiproxy]).await?;
        let java = services.tool(Service::Kafka, &["java"]).await?;
        let mut cluster = Self {
            brokers: Vec::new(),
            java: java.lines().map(str::to_owned).collect(),
            certificate: write_keys(folder)?,
            services,
        };
        let controller = free_port()?;
        for id in 1..=brokers {
            let broker = cluster.start_broker(id, brokers, controller, folder).await?;
            cluster.brokers.push(broker);
        }
        for broker in &mut cluster.brokers {
            broker
                .process
                .wait_for_line("Kafka Server started", READY)
                .await?;
        }
        Ok(cluster)
    }

    /// Broker 1 is also the controller.
    async fn start_broker(&self, id: i32, brokers: i32, controller: u16, folder: &Path) -> Outcome<Broker> {
        let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
        let (direct, behind_plaintext, behind_tls) = (address()?, address()?, address()?);
        let plaintext = Link::to(&behind_plaintext, &self.services).await?;
        let tls = Link::to(&behind_tls, &self.services).await?;
        let (roles, controller_listener) = match id {
            1 => (
                "broker,controller",
                format!(",CONTROLLER://127.0.0.1:{controller}"),
            ),
            _ => ("broker", String::new()),
        };
        let (far, far_tls, root) = (&plaintext.address, &tls.address, folder.display());
        let properties = folder.join(format!("broker-{id}.properties"));
        let text = format!(
            "process.roles={roles}\nnode.id={id}\ncontroller.quorum.voters=1@127.0.0.1:{controller}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=DIRECT\n\
             listeners=DIRECT://{direct},FAR://{behind_plaintext},TLS://{behind_tls}{controller_listener}\n\
             advertised.listeners=DIRECT://{direct},FAR://{far},TLS://{far_tls}\n\
             listener.security.protocol.map=DIRECT:PLAINTEXT,FAR:PLAINTEXT,TLS:SSL,CONTROLLER:PLAINTEXT\n\
             ssl.keystore.type=PEM\nssl.keystore.location={root}/server.pem\n\
             log.dirs={root}/broker-{id}\nlog.segment.delete.delay.ms=0\nlog.initial.task.delay.ms=0\n\
             auto.create.topics.enable=false\ngroup.initial.rebalance.delay.ms=0\n\
             offsets.topic.replication.factor={brokers}\noffsets.topic.num.partitions=1\n\
             transaction.state.log.replication.factor={brokers}\ntransaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=1\n"
        );
        std::fs::write(&properties, text)?;
        let mut format = self.java(&["-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool", "format"]);
        let formatted = format.args(["-t", CLUSTER_ID, "-c"]).arg(&properties).output()?;
        if !formatted.status.success() {
            let reason = String::from_utf8_lossy(&formatted.stderr);
            return Err(format!("could not format the storage of broker {id}: {reason}").into());
        }
        let mut broker = self.java(&["-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "kafka.Kafka"]);
        broker.arg(&properties);
        let process = Process::spawn(broker, folder.join(format!("broker-{id}.log")))?;
        Ok(Broker {
            direct,
            plaintext,
            tls,
            process,
        })
    }

    /// Returns a Java command with Kafka's class path. `arguments` are JVM options, a class and its arguments.
    pub(super) fn java(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.java[0]);
        command.args(&self.java[1..]).args(arguments);
        command
    }

    /// The bootstrap address without a delay.
    pub(super) fn direct(&self) -> &str {
        &self.brokers[0].direct
    }

    pub(super) async fn set_round_trip(&self, round_trip: Duration) -> Outcome<()> {
        for broker in &self.brokers {
            broker.plaintext.delay(round_trip).await?;
            broker.tls.delay(round_trip).await?;
        }
        Ok(())
    }

    /// The settings with which a Java client, or else librdkafka, reaches the brokers in this case.
    pub(super) fn client_settings(&self, case: &Case, is_java: bool) -> Vec<(&'static str, String)> {
        let first = &self.brokers[0];
        let servers = match case {
            Case { is_tls: true, .. } => &first.tls.address,
            Case { round_trip_ms: 0, .. } => &first.direct,
            _ => &first.plaintext.address,
        };
        let mut settings = vec![("bootstrap.servers", servers.clone())];
        if case.is_tls {
            let certificate = self.certificate.display().to_string();
            settings.push(("security.protocol", "SSL".to_owned()));
            if is_java {
                settings.push(("ssl.truststore.type", "PEM".to_owned()));
                settings.push(("ssl.truststore.location", certificate));
            } else {
                settings.push(("ssl.ca.location", certificate));
            }
        }
        settings
    }
}

/// Writes the brokers' key store and returns the path of their self-signed certificate.
fn write_keys(folder: &Path) -> Outcome<PathBuf> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
    let certificate = pem::encode(&pem::Pem::new("CERTIFICATE", made.cert.der().to_vec()));
    let key = pem::encode(&pem::Pem::new("PRIVATE KEY", made.signing_key.serialize_der()));
    std::fs::write(folder.join("server.pem"), key + &certificate)?;
    let path = folder.join("certificate.pem");
    std::fs::write(&path, certificate)?;
    Ok(path)
}
