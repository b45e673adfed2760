//! An editor of `orders-*` tries every documented route to another team's topic.

use serde_json::{Value, json};

use super::*;
use crate::news_database::merge;
use crate::sequence_load::unique_name;

/// A cluster with the tenant `orders`. Its topics start with `own`, and `foreign` is another team's topic.
struct Teams {
    shell: Shell,
    port: u16,
    own: String,
    foreign: String,
    _processes: [Process; 2],
}

fn access(own: &str, more_topics: &[&str]) -> String {
    let own_topics = format!("{own}*");
    let topics = [&[own_topics.as_str()][..], more_topics].concat();
    let file = json!({
        "open": ["health"],
        "users": {
            "admin": {"certificate": true, "roles": ["admin"]},
            "orders": {"certificate": true, "roles": ["editor:orders-*"]},
        },
        "tenants": {"orders": {"connectors": ["orders-*"], "quotas": {"connectors": 9}, "allow": {
            "topics": topics,
            "read_only_topics": [format!("shared-{own}")],
            "classes": ["FileStreamSourceConnector", "FileStreamSinkConnector", "Http*", "Jdbc*", "MySql*", "OpenSearch*"],
            "hosts": ["localhost"],
            "files": ["orders/*"],
            "secrets": ["file:orders/*"],
        }}},
    });
    file.to_string()
}

fn source(file: &str, topic: &str) -> Value {
    json!({"connector.class": "FileStreamSource", "file": file, "topic": topic})
}

fn sink(topics: &str) -> Value {
    json!({"connector.class": "FileStreamSink", "file": "orders/out", "topics": topics})
}

fn with(mut config: Value, changes: Value) -> Value {
    merge(&mut config, changes);
    config
}

impl Teams {
    async fn start() -> Self {
        let (shell, ports) = (Shell::new().await, ports());
        let (own, foreign) = (unique_name("own"), unique_name("foreign"));
        let files = "mkdir orders; echo mine > orders/in; echo private > billing; echo k=private > secrets";
        shell
            .run(&format!("towpath certs; towpath certs user:orders; {files}"))
            .unwrap();
        shell.write("access.yaml", &access(&own, &[]));
        let node = shell.node(
            1,
            ports,
            "--tls-ca certs/ca.pem --tls-cert certs/node-1.pem --access-file access.yaml",
        );
        let lines = format!(
            "control.plane.endpoints=127.0.0.1:{} {} config.providers=file config.providers.file.class=FileConfigProvider \
             consumer.metadata.max.age.ms=500",
            ports[1],
            worker_tls("certs/worker-w1.pem")
        );
        let worker = shell.worker("w1", &lines);
        let teams = Self {
            shell,
            port: ports[0],
            own,
            foreign,
            _processes: [node, worker],
        };
        teams
            .until("admin", "/connector-plugins", "FileStreamSource")
            .await;
        teams.create("admin", "billing", &source("billing", &teams.foreign));
        teams
            .until("admin", "/connectors/billing/records", "private")
            .await;
        teams
    }

    fn curl(&self, user: &str, path: &str) -> String {
        format!(
            "{CURL} --cert certs/user-{user}.pem 'https://127.0.0.1:{}{path}'",
            self.port
        )
    }

    fn send(&self, user: &str, method: &str, path: &str, body: &Value) -> String {
        self.shell.write("body", &body.to_string());
        let curl = self.curl(user, path);
        self.shell
            .run(&format!(
                "{curl} -X {method} -H Content-Type:application/json -d @body"
            ))
            .unwrap()
    }

    fn create(&self, user: &str, name: &str, config: &Value) {
        let answer = self.send(user, "PUT", &format!("/connectors/{name}/config"), config);
        assert!(!answer.contains("error_code"), "{answer}");
    }

    async fn until(&self, user: &str, path: &str, text: &str) {
        self.shell
            .until(&format!(
                "{} | tee last.log | grep '{text}'",
                self.curl(user, path)
            ))
            .await;
    }

    /// Returns configurations that validation rejects, each as a valid base, the offending key and its value.
    fn forbidden_settings(&self) -> Vec<(Value, &'static str, String)> {
        let (sink, source) = (sink(&self.own), source("orders/in", &self.own));
        let class = |class: &str| json!({"connector.class": class, "topics": self.own});
        let (http, jdbc, cdc) = (
            class("HttpSink"),
            class("JdbcSink"),
            json!({"connector.class": "MySqlConnector"}),
        );
        let foreign = self.foreign.as_str();
        let settings = [
            (&sink, "topics", foreign),
            (&sink, "errors.deadletterqueue.topic.name", foreign),
            (&sink, "consumer.override.group.id", "connect-billing"),
            (
                &sink,
                "consumer.override.bootstrap.servers",
                self.shell.kafka.as_str(),
            ),
            (&sink, "consumer.override.sasl.jaas.config", "x"),
            (
                &sink,
                "admin.override.ssl.keystore.location",
                "certs/worker-w1.pem",
            ),
            (&sink, "file", "w1.properties"),
            (&sink, "java.options", "-Xmx1g"),
            (&source, "topic", foreign),
            (&source, "topic", "${file:secrets:k}"),
            (&source, "topic", "${file:orders/../secrets:k}"),
            (&source, "errors.deadletterqueue.topic.name", foreign),
            (&source, "offsets.storage.topic", foreign),
            (
                &source,
                "producer.override.transactional.id",
                "security-billing-0",
            ),
            (&source, "file", "certs/worker-w1.pem"),
            (&source, "file", "orders/../billing"),
            (&source, "connector.class", "DatagenConnector"),
            (&source, "connector.class", "PostgresConnector"),
            (&http, "reporter.result.topic.name", foreign),
            (&http, "reporter.error.topic.name", foreign),
            (&http, "https.ssl.keystore.location", "certs/worker-w1.pem"),
            (&jdbc, "connection.url", "jdbc:sqlite:billing"),
            (
                &jdbc,
                "connection.url",
                "jdbc:postgresql://127.0.0.1/db?%73slkey=certs/worker-w1.pem",
            ),
            (&cdc, "schema.history.internal.kafka.topic", foreign),
            (&cdc, "schema.history.internal.file.filename", "billing"),
            (&cdc, "signal.kafka.topic", foreign),
            (&cdc, "signal.file", "billing"),
            (&cdc, "notification.sink.topic.name", foreign),
        ];
        settings
            .map(|(base, key, value)| (base.clone(), key, value.to_owned()))
            .into()
    }

    fn validation_rejects_foreign_settings(&self) {
        for (base, key, value) in self.forbidden_settings() {
            let config = with(base, json!({ key: value }));
            let answer = self.send("orders", "PUT", "/connectors/orders-x/config", &config);
            let expected = format!(r#"`{key}` is not allowed: tenant \"orders\" may not"#);
            assert!(
                answer.contains(&expected) && answer.contains(":400"),
                "{config}: {answer}"
            );
        }
        // The test's own control plane is a host that the tenant's list does not name.
        let url = format!("jdbc:postgresql://127.0.0.1:{}/db", self.port);
        let config = json!({"connector.class": "JdbcSink", "topics": self.own, "connection.url": url});
        let answer = self.send("orders", "PUT", "/connectors/orders-x/config", &config);
        assert!(answer.contains("tenants.orders.allow.hosts"), "{answer}");
        for name in ["billing", ""] {
            let config = with(source("orders/in", "${file:secrets:k}"), json!({ "name": name }));
            let answer = self.send(
                "orders",
                "PUT",
                "/connector-plugins/FileStreamSource/config/validate",
                &config,
            );
            assert!(answer.contains("tenants.orders.allow.secrets"), "{answer}");
        }
    }

    /// The logins name the test's own control plane as their server.
    fn validation_rejects_the_workers_identity(&self) {
        let (port, own) = (self.port, &self.own);
        let jdbc = |query: &str| {
            let url = format!("jdbc:aws-wrapper:postgresql://localhost:{port}/db?user=u&{query}");
            json!({"connector.class": "JdbcSink", "topics": own, "connection.url": url})
        };
        let cdc = json!({
            "connector.class": "MySqlConnector", "topic.prefix": own, "database.hostname": "localhost",
            "database.port": port, "database.user": "u", "database.server.id": 1, "driver.credentialType": "AWS-IAM",
            "schema.history.internal.kafka.topic": own, "schema.history.internal.kafka.bootstrap.servers": self.shell.kafka,
        });
        let search = json!({
            "connector.class": "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector", "topics": own,
            "aws.region": "eu-west-1", "connection.url": format!("https://localhost:{port}"),
        });
        for (config, list) in [
            (jdbc("WRAPPERPLUGINS=%69am"), "identities"),
            (jdbc("wrapperPlugins=iam&iamHost=127.0.0.1"), "hosts"),
            (cdc, "identities"),
            (search, "identities"),
        ] {
            let answer = self.send("orders", "PUT", "/connectors/orders-x/config", &config);
            let expected = format!("tenants.orders.allow.{list}");
            assert!(
                answer.contains(&expected) && answer.contains(":400"),
                "{config}: {answer}"
            );
        }
    }

    async fn routing_fails_the_task(&self) {
        let config = with(
            source("orders/in", &self.own),
            json!({
                "errors.tolerance": "all", "transforms": "r", "transforms.r.regex": ".+",
                "transforms.r.type": "org.apache.kafka.connect.transforms.RegexRouter", "transforms.r.replacement": self.foreign,
                "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "1",
            }),
        );
        self.create("orders", "orders-routed", &config);
        self.until(
            "orders",
            "/connectors/orders-routed/status",
            "FAILED.*may not write to topic",
        )
        .await;
        self.shell.fails(
            &format!(
                "{} | grep mine",
                self.curl("admin", "/connectors/billing/records")
            ),
            "",
        );
    }

    async fn a_regex_matches_only_the_tenants_topics(&self) {
        self.create("orders", "orders-source", &source("orders/in", &self.own));
        let regex = format!("{}|{}", self.own, self.foreign);
        self.create(
            "orders",
            "orders-all",
            &with(sink(""), json!({ "topics.regex": regex })),
        );
        self.shell.until("grep mine orders/out").await;
        for path in ["records", "offsets/at?time_ms=0"] {
            let answer = self
                .shell
                .run(&self.curl("orders", &format!("/connectors/orders-all/{path}")))
                .unwrap();
            assert!(
                answer.contains(&self.own) && !answer.contains(&self.foreign),
                "{answer}"
            );
        }
        self.send("orders", "PUT", "/connectors/orders-all/stop", &json!({}));
        let partition = json!({"kafka_topic": self.foreign, "kafka_partition": 0});
        let offsets = json!({"offsets": [{"partition": partition, "offset": {"kafka_offset": 0}}]});
        let answer = self.send("orders", "PATCH", "/connectors/orders-all/offsets", &offsets);
        assert!(answer.contains("may not read topic"), "{answer}");
        self.shell.fails("grep private orders/out", "");
    }

    async fn a_read_only_topic_takes_no_replay(&self) {
        let shared = format!("shared-{}", self.own);
        self.create("admin", "shared", &source("billing", &shared));
        self.until("admin", "/connectors/shared/records", "private").await;
        let config = with(sink(&shared), json!({"value.converter": "JsonConverter"}));
        let config = with(
            config,
            crate::dead_letters::tolerant(&format!("{}-dead", self.own)),
        );
        self.create("orders", "orders-shared", &config);
        self.until("orders", "/connectors/orders-shared/dead-letters", "0:0")
            .await;
        let replay = json!({"letters": ["0:0"]});
        let answer = self.send(
            "orders",
            "POST",
            "/connectors/orders-shared/dead-letters/replay",
            &replay,
        );
        assert!(answer.contains("may not write to topic"), "{answer}");
    }

    /// The tenant has room for four more connectors.
    fn apply_checks_roles_and_replaces_a_connector_at_the_quota(&self) {
        let (shell, apply) = (&self.shell, "kcctl apply -f repo --prune");
        let dry_run = format!("{apply} --dry-run");
        shell.run("mkdir repo; echo orders > repo/.kcctl-source").unwrap();
        let write = |file: &str, name: &str| {
            let document = json!({"name": name, "state": "stopped", "config": sink(&self.own)});
            shell.write(&format!("repo/{file}.json"), &document.to_string());
        };
        for file in ["a", "b", "c", "d", "e"] {
            write(file, &format!("orders-{file}"));
        }
        shell.fails(&dry_run, "would have 10 connectors, and its quota is 9");
        write("e", "billing-e");
        shell.fails(&dry_run, "you need the role editor for connector \"billing-e\"");
        shell.run(&format!("rm repo/e.json; {dry_run}; {apply}")).unwrap();

        // Two replacements for one connector do not fit, so the connector stays.
        write("d", "orders-new");
        write("e", "orders-e");
        shell.fails(apply, "nothing was pruned");
        shell.prints(
            &format!("rm repo/e.json; {dry_run}"),
            "Would delete connector orders-d",
        );
        shell.prints(
            apply,
            "Deleted connector orders-d\nCreated connector orders-new\n",
        );
    }

    async fn a_revoked_topic_is_closed_to_running_connectors(&self) {
        self.shell
            .write("access.yaml", &access(&self.own, &[&self.foreign]));
        self.until("orders", "/tenants", &self.foreign).await;
        let config = with(
            sink(&self.foreign),
            crate::dead_letters::tolerant(&format!("{}-dead", self.own)),
        );
        self.create("orders", "orders-old", &config);
        self.until("orders", "/connectors/orders-old/status", "tasks.*RUNNING")
            .await;
        self.until("orders", "/connectors/orders-routed/records", "private")
            .await;

        self.shell.write("access.yaml", &access(&self.own, &[]));
        self.until(
            "orders",
            "/connectors/orders-old/status",
            "tasks.*FAILED.*may not read topic",
        )
        .await;
        for path in [
            "records",
            "dead-letters",
            "dead-letters/letter?id=0:0",
            "offsets/at?time_ms=0",
        ] {
            let curl = self.curl("orders", &format!("/connectors/orders-old/{path}"));
            self.shell.prints(&curl, "may not read topic");
        }
        self.shell.prints(
            &self.curl("orders", "/connectors/orders-routed/records"),
            r#""records":[]"#,
        );
        self.shell
            .prints(&self.curl("orders", "/connectors/billing/records"), ":403");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn editor_cannot_access_topics_of_another_tenant() {
    let teams = Teams::start().await;
    teams.validation_rejects_foreign_settings();
    teams.validation_rejects_the_workers_identity();
    teams.routing_fails_the_task().await;
    teams.a_regex_matches_only_the_tenants_topics().await;
    teams.a_read_only_topic_takes_no_replay().await;
    teams.a_revoked_topic_is_closed_to_running_connectors().await;
    let context = format!(
        "--cluster https://127.0.0.1:{} --ca-cert certs/ca.pem --client-cert certs/user-orders.pem",
        teams.port
    );
    teams.shell.prints(
        &format!("kcctl config set-context orders {context}; kcctl get tenants"),
        "5/9",
    );
    teams.apply_checks_roles_and_replaces_a_connector_at_the_quota();
}

/// Only validates, which neither logs in nor contacts the store.
#[tokio::test(flavor = "multi_thread")]
async fn object_storage_may_not_use_an_unlisted_identity_of_the_worker() {
    let teams = Teams::start().await;
    let config = json!({
        "name": "orders-x", "connector.class": "io.confluent.connect.s3.S3SinkConnector", "topics": teams.own,
        "s3.bucket.name": "b", "store.url": format!("https://localhost:{}", teams.port), "flush.size": "1",
        "format.class": "JsonFormat", "s3.credentials.provider.class": "EnvironmentVariableCredentialsProvider",
    });
    let path = "/connector-plugins/io.confluent.connect.s3.S3SinkConnector/config/validate?warnings=true";
    // The access file may still have `strict_identities`, which has no effect.
    for is_strict in [false, true] {
        let mut file: Value = serde_json::from_str(&access(&teams.own, &[])).unwrap();
        let marker = format!("Strict{is_strict}");
        file["tenants"]["orders"]["allow"]["classes"] = json!(["S3*", marker]);
        file["tenants"]["orders"]["allow"]["strict_identities"] = json!(is_strict);
        teams.shell.write("access.yaml", &file.to_string());
        teams.until("admin", "/tenants", &marker).await;
        let answer = teams.send("orders", "PUT", path, &config);
        assert!(answer.contains("selects a login that is not allowed"), "{answer}");
        assert!(!answer.contains(r#""error_count":0"#), "{answer}");
    }
}
