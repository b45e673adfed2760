//! TLS and logins with real processes, driven as the manual says: with `towpath certs`, kcctl and curl.

mod cluster_init;
mod grpc_clients;
mod kafka_logins;
mod migration;
mod sso;
mod tenants;
mod unauthorized_access;
mod web_ui;

use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use towpath_testkit::{
    LONG_LEASE, Process, Service, Services, binary, free_port, repository_root, wait_until,
};

const TIMEOUT: Duration = Duration::from_secs(90);
const CURL: &str = "curl -sS --max-time 60 --cacert certs/ca.pem";

/// A directory in which shell commands run, with Towpath's binaries on the `PATH`.
struct Shell {
    folder: TempDir,
    kafka: String,
}

/// The REST, gRPC and peer port of a node.
type Ports = [u16; 3];

fn ports() -> Ports {
    [(); 3].map(|()| free_port().unwrap())
}

impl Shell {
    async fn new() -> Self {
        let services = Services::require(&[Service::Kafka]).await.unwrap();
        Self {
            folder: tempfile::tempdir().unwrap(),
            kafka: services.kafka_bootstrap().to_owned(),
        }
    }

    fn command(&self, script: &str) -> Command {
        let programs = binary("towpath").unwrap();
        let mut command = Command::new("bash");
        command
            .arg("-ec")
            .arg(format!("PATH=\"$0:$PATH\"; exec 2>&1\n{script}"))
            .arg(programs.parent().unwrap());
        command
            .current_dir(&self.folder)
            .envs([LONG_LEASE])
            .env("HOME", self.folder.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("no_proxy", "*");
        command
    }

    /// Runs a script and returns its output, as `Err` if it failed.
    fn run(&self, script: &str) -> Result<String, String> {
        let output = self.command(script).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    }

    #[track_caller]
    fn prints(&self, script: &str, expected: &str) {
        let text = self.run(script).unwrap();
        assert!(text.contains(expected), "{script}\n{text}");
    }

    #[track_caller]
    fn fails(&self, script: &str, expected: &str) {
        let text = self.run(script).unwrap_err();
        assert!(text.contains(expected), "{script}\n{text}");
    }

    async fn until(&self, script: &str) {
        if let Err(error) = wait_until(script, TIMEOUT, || async { self.run(script) }).await {
            panic!("{error}\n{}", self.run("tail -n 30 *.log").unwrap_or_default());
        }
    }

    fn start(&self, name: &str, command: &str) -> Process {
        Process::spawn(
            self.command(&format!("exec {command}")),
            self.folder.path().join(format!("{name}.log")),
        )
        .unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    fn node(&self, number: usize, ports: Ports, flags: &str) -> Process {
        self.start(&format!("node-{number}"), &node_command(number, ports, flags))
    }

    /// Writes the configuration file of worker `id`. The settings in `lines` are separated by spaces.
    fn worker_file(&self, id: &str, lines: &str) {
        let text = format!(
            "bootstrap.servers={} group.id=security worker.id={id} worker.admin.listener= \
             key.converter=StringConverter value.converter=StringConverter {lines}",
            self.kafka
        );
        self.write(&format!("{id}.properties"), &text.replace(' ', "\n"));
    }

    fn worker(&self, id: &str, lines: &str) -> Process {
        self.worker_file(id, lines);
        self.start(id, &format!("towpath-worker {id}.properties"))
    }
}

fn node_command(number: usize, [rest, grpc, peer]: Ports, flags: &str) -> String {
    format!(
        "towpath-control-plane --node-id {number} --data-dir data-{number} --rest-address 127.0.0.1:{rest} \
         --grpc-address 127.0.0.1:{grpc} --peer-address 127.0.0.1:{peer} {flags}"
    )
}

fn worker_tls(certificate: &str) -> String {
    format!(
        "control.plane.ssl.keystore.location={certificate} control.plane.ssl.truststore.location=certs/ca.pem"
    )
}

#[tokio::test]
async fn a_renewed_certificate_keeps_its_hosts() {
    let shell = Shell::new().await;
    shell.prints(
        "towpath certs node:1 --hosts cp1.example.com,10.0.0.1,::1
         towpath certs --renew node:1
         openssl x509 -in certs/node-1.pem -noout -ext subjectAltName",
        "DNS:cp1.example.com, IP Address:10.0.0.1, IP Address:0:0:0:0:0:0:0:1\n",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_worker_honors_kafka_connect_tls_and_basic_auth_settings() {
    let shell = Shell::new().await;
    let port = free_port().unwrap();
    shell.run("towpath certs").unwrap();
    shell.write("users", "ann: s3cret\n");
    shell.write("jaas", "KafkaConnect { org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule required file=\"users\"; };");
    shell.worker_file("alone", &format!(
        "offset.storage.file.filename=offsets listeners=https://127.0.0.1:{port} \
         listeners.https.ssl.keystore.location=certs/worker-w1.pem listeners.https.ssl.truststore.location=certs/ca.pem \
         listeners.https.ssl.client.auth=required listeners.https.ssl.enabled.protocols=TLSv1.3 \
         listeners.https.ssl.cipher.suites=TLS_AES_128_GCM_SHA256 \
         access.control.allow.origin=https://ui.test access.control.allow.methods=GET,PUT \
         rest.extension.classes=org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension"));
    let mut alone = shell.start(
        "alone",
        "env KAFKA_OPTS=-Djava.security.auth.login.config=jaas towpath standalone alone.properties",
    );
    alone.wait_for_line("standalone is ready", TIMEOUT).await.unwrap();
    let curl = format!("{CURL} https://127.0.0.1:{port}/connector-plugins");
    let certified = format!("{curl} --cert certs/user-admin.pem");
    shell.prints(&format!("{certified} -u ann:s3cret"), "FileStreamSource");
    shell.prints(
        &format!("{certified} -u ann:wrong"),
        "User cannot access the resource.",
    );
    // Only a CORS preflight needs no login, and the page can read a refusal.
    for (arguments, expected) in [
        ("-X OPTIONS -H Access-Control-Request-Method:PUT", " 200"),
        (
            "-X OPTIONS -H Access-Control-Request-Method:PUT",
            "allow-methods: GET,PUT",
        ),
        ("-H Access-Control-Request-Method:PUT", "User cannot access"),
        ("-u ann:wrong", "allow-origin: https://ui.test"),
        ("-u ann:s3cret", "allow-origin: https://ui.test"),
    ] {
        shell.prints(
            &format!("{certified} -i -H Origin:https://ui.test {arguments}"),
            expected,
        );
    }
    shell.fails(&format!("{certified} -u ann:s3cret --tls-max 1.2"), "curl: (35)");
    shell.fails(&format!("{curl} -u ann:s3cret"), "curl: (");
    shell.fails(
        "kcctl --cluster grpc://$(grep -o 'grpc=[0-9.:]*' alone.log | cut -d= -f2) get connectors",
        "requires TLS",
    );
}
