//! A worker's logins to Kafka that depend on its process: `KAFKA_OPTS`, Kerberos, and the check at startup.

#[cfg(feature = "kerberos")]
mod kerberos;

use super::*;

/// Returns a shell for the broker that requires SASL, with the broker's certificates in `keys`.
async fn secure_shell() -> Shell {
    let services = Services::require(&[Service::KafkaSecure]).await.unwrap();
    let kafka = services.kafka_secure();
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(kafka.keys, folder.path().join("keys")).unwrap();
    Shell {
        folder,
        kafka: kafka.sasl,
    }
}

impl Shell {
    /// Writes `w.properties`, with `login` for each kind of client. Returns the REST port.
    fn login_file(&self, login: &[&str]) -> u16 {
        let port = free_port().unwrap();
        let lines = format!("offset.storage.file.filename=offsets listeners=http://127.0.0.1:{port}");
        self.worker_file("w", &lines);
        let mut text = std::fs::read_to_string(self.folder.path().join("w.properties")).unwrap();
        for prefix in ["", "producer.", "consumer."] {
            for line in login.iter().chain(&["security.protocol=SASL_SSL"]) {
                text += &format!("\n{prefix}{line}");
            }
        }
        self.write("w.properties", &text);
        port
    }

    async fn standalone(&self, java_options: &str) -> Process {
        let command = format!("env KAFKA_OPTS='{java_options}' towpath standalone w.properties");
        let mut worker = self.start("w", &command);
        worker
            .wait_for_line("standalone is ready", TIMEOUT)
            .await
            .unwrap();
        worker
    }

    fn create_connector(&self, port: u16, name: &str, mut config: serde_json::Value) {
        // The broker is shared, and a sink's name is also its consumer group.
        config["name"] = format!("{name}-{port}").into();
        self.write("connector.json", &config.to_string());
        let url = format!("http://127.0.0.1:{port}/connectors/{name}-{port}/config");
        self.run(&format!(
            "curl -sS --fail-with-body -X PUT --json @connector.json {url}"
        ))
        .unwrap();
    }

    /// Copies the file `NAME.in` to `NAME.out` through a topic, with two new connectors.
    async fn copy_through_kafka(&self, port: u16, name: &str) {
        let topic = format!("logins-{}-{port}-{name}", towpath_testkit::process_tag());
        self.write(&format!("{name}.in"), "one\ntwo\n");
        let source = serde_json::json!({
            "connector.class": "FileStreamSource", "file": format!("{name}.in"), "topic": topic,
            // With its own client id the source does not reuse the connections of a shared producer.
            "producer.override.client.id": name,
        });
        self.create_connector(port, &format!("{name}-source"), source);
        let sink = serde_json::json!({
            "connector.class": "FileStreamSink", "file": format!("{name}.out"), "topics": topic,
        });
        self.create_connector(port, &format!("{name}-sink"), sink);
        self.until(&format!("cmp {name}.in {name}.out")).await;
    }

    /// Checks that both kinds of worker exit with this message.
    #[track_caller]
    fn refuses_to_start(&self, java_options: &str, expected: &str) {
        let lines = "config.storage.topic=c\\ncontrol.plane.endpoints=127.0.0.1:";
        let port = free_port().unwrap();
        self.run(&format!(
            "printf '\\n{lines}{port}' | cat w.properties - > d.properties"
        ))
        .unwrap();
        for worker in ["towpath standalone w.properties", "towpath-worker d.properties"] {
            let script = format!("KAFKA_OPTS='{java_options}' timeout 60 {worker}");
            self.fails(&format!("{script} || test $? = 124"), expected);
        }
    }
}

const JAAS_FILE: &str = "-Djava.security.auth.login.config=jaas";
const TRUST_STORE: &str = "-Djavax.net.ssl.trustStore=keys/ca.pem";

fn plain_entry(password: &str) -> String {
    format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=alice password=\"{password}\";"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_opts_supplies_the_login_and_the_trust_store() {
    let shell = secure_shell().await;
    shell.write(
        "jaas",
        &format!("KafkaClient {{\n{}\n}};", plain_entry("alice-secret")),
    );
    let port = shell.login_file(&["sasl.mechanism=PLAIN"]);
    let _worker = shell.standalone(&format!("{JAAS_FILE} {TRUST_STORE}")).await;
    shell.copy_through_kafka(port, "lines").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_settings_take_precedence_over_kafka_opts() {
    let shell = secure_shell().await;
    shell.write("jaas", &format!("KafkaClient {{ {} }};", plain_entry("wrong")));
    shell.login_file(&[
        "sasl.mechanism=PLAIN",
        &format!("sasl.jaas.config={}", plain_entry("alice-secret")),
        "ssl.truststore.location=keys/ca.pem",
    ]);
    let options = format!("{JAAS_FILE} -Djavax.net.ssl.trustStore=jaas");
    let mut worker = shell.standalone(&options).await;
    worker.wait_for_line("Kafka answers", TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_kafka_login_settings_fail_worker_startup() {
    let shell = secure_shell().await;
    shell.login_file(&["sasl.mechanism=PLAIN"]);
    shell.refuses_to_start(
        JAAS_FILE,
        "`-Djava.security.auth.login.config` in `KAFKA_OPTS` names `jaas`",
    );
    shell.write(
        "jaas",
        &format!("KafkaClient {{ {} }};", plain_entry("alice-secret")),
    );
    let options = format!("{JAAS_FILE} -Djavax.net.ssl.trustStore=jaas");
    shell.refuses_to_start(&options, "`-Djavax.net.ssl.trustStore` must be PEM");
    shell
        .run("printf '\\nconsumer.sasl.mechanism=DIGEST-MD5' >> w.properties")
        .unwrap();
    shell.refuses_to_start(JAAS_FILE, "`consumer.sasl.mechanism`");
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_client_uses_the_keystore_and_truststore_from_kafka_opts() {
    let shell = secure_shell().await;
    shell.write(
        "jaas",
        &format!("KafkaClient {{ {} }};", plain_entry("alice-secret")),
    );
    let (port, https) = (shell.login_file(&["sasl.mechanism=PLAIN"]), free_port().unwrap());
    // The worker's own HTTPS listener stands in for the registry. Its 404 shows that both sides accepted the handshake.
    let listener = format!(
        "listeners=http://127.0.0.1:{port},https://127.0.0.1:{https} listeners.https.ssl.client.auth=required \
         listeners.https.ssl.keystore.location=keys/server.pem listeners.https.ssl.truststore.location=keys/ca.pem"
    );
    shell
        .run(&format!("printf '\\n%s' {listener} >> w.properties"))
        .unwrap();
    let key_store = "-Djavax.net.ssl.keyStore=keys/client.p12 -Djavax.net.ssl.keyStorePassword=secret";
    let _worker = shell
        .standalone(&format!("{JAAS_FILE} {TRUST_STORE} {key_store}"))
        .await;
    shell.write("lines", "one\n");
    let source = serde_json::json!({
        "connector.class": "FileStreamSource", "file": "lines", "topic": "never-written",
        "value.converter": "io.confluent.connect.avro.AvroConverter",
        "value.converter.schema.registry.url": format!("https://localhost:{https}"),
    });
    shell.create_connector(port, "avro", source);
    let status = format!("curl -sS http://127.0.0.1:{port}/connectors/avro-{port}/status");
    shell
        .until(&format!("{status} | grep -E 'FAILED.*\\b404\\b'"))
        .await;
}
