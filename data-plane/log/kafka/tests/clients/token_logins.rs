//! Tests the token logins against a broker that verifies tokens, and closes connections whose token has expired.

mod cases;
mod issuer;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::task::JoinSet;
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{ClientError, KafkaClients};
use towpath_testkit::{Service, Services, wait_until};

use crate::security::worker;
use crate::support::{DEADLINE, assigned, deliver, numbered, numbers, owner, read, topics, unique};
use cases::{Case, URL};
use issuer::{Behavior, Issuer, LIFETIME, jwt};

/// The variable that passes a child process its broker and its settings, as JSON.
const CHILD: &str = "TOWPATH_TEST_LOGIN";
const RSA_KEY: &str = include_str!("../../../../support/key-stores/stores/client.key");
/// The environment of every child. It points each cloud service and metadata server at the mock.
const VARIABLES: [(&str, &str); 6] = [
    ("HOME", "{home}"),
    ("AWS_REGION", "eu-west-1"),
    ("AWS_ENDPOINT_URL_STS", "http://{issuer}"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://{issuer}"),
    ("GCE_METADATA_HOST", "{issuer}"),
];

type Settings = Vec<(String, String)>;

/// A case with its mock and its folder.
struct Setup {
    case: Case,
    broker: String,
    keys: PathBuf,
    issuer: Issuer,
    home: tempfile::TempDir,
}

impl Setup {
    async fn new(case: Case) -> Self {
        let services = Services::require(&[Service::KafkaSecure]).await.unwrap();
        let keys = services.kafka_secure().keys;
        let setup = Self {
            case,
            broker: services.kafka_with_tokens().to_owned(),
            issuer: Issuer::start(case.issuer, &keys),
            keys,
            home: tempfile::tempdir().unwrap(),
        };
        for (name, text) in case.files {
            let path = setup.home.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, setup.fill(text)).unwrap();
        }
        setup
    }

    fn fill(&self, text: &str) -> String {
        text.replace("{issuer}", &self.issuer.server.address.to_string())
            .replace("{home}", self.home.path().to_str().unwrap())
            .replace("{keys}", self.keys.to_str().unwrap())
            .replace("{rsa}", &serde_json::to_string(RSA_KEY).unwrap())
    }

    fn settings(&self) -> Settings {
        let module = if self.case.settings.contains(&("sasl.mechanism", "AWS_MSK_IAM")) {
            "software.amazon.msk.auth.iam.IAMLoginModule"
        } else {
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
        };
        let jaas = format!("{module} required {};", self.case.options);
        let base = [
            ("security.protocol", "SASL_SSL"),
            ("ssl.truststore.location", "{keys}/ca.pem"),
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.jaas.config", jaas.as_str()),
        ];
        let all = base.iter().chain(self.case.settings);
        all.map(|(key, value)| ((*key).to_owned(), self.fill(value)))
            .collect()
    }

    /// Runs the login in a child process, because a process cannot safely change its own environment.
    async fn run_child(&self) {
        let variables = VARIABLES.iter().chain(self.case.variables);
        let started = Instant::now();
        let child = tokio::process::Command::new(std::env::current_exe().unwrap())
            .arg("every_token_login_keeps_working_after_its_token_expires")
            .env_clear()
            .envs(variables.map(|(name, value)| (name, self.fill(value))))
            .env(
                CHILD,
                serde_json::to_string(&(&self.broker, self.settings())).unwrap(),
            )
            .kill_on_drop(true)
            .output();
        let output = child.await.unwrap();
        let (name, text) = (self.case.name, String::from_utf8_lossy(&output.stdout));
        assert!(
            output.status.success() && text.contains("1 passed"),
            "{name}: {text}"
        );
        if !self.case.issuer.expects.is_empty() {
            // All clients share one token, which is used for more than half of its lifetime.
            let most = 1 + started.elapsed().as_secs() / (LIFETIME.as_secs() / 2);
            let count = u64::try_from(self.issuer.token_count()).unwrap();
            assert!((2..=most).contains(&count), "{name}: {count} tokens");
        }
    }
}

fn clients(broker: &str, settings: &Settings) -> RdKafkaClients {
    let borrowed = settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    worker(broker, &borrowed.collect::<Vec<_>>())
}

/// Replaces the token of the `file:` login, as the kubelet does.
fn rotate_token_file() {
    let home = std::env::var_os("HOME").unwrap();
    let (next, path) = (Path::new(&home).join("next"), Path::new(&home).join("token"));
    std::fs::write(&next, jwt("from-file")).unwrap();
    std::fs::rename(next, path).unwrap();
}

/// Rotates the file independently of the clients, which wait for a valid token once theirs has expired.
fn keep_token_file_valid() -> JoinSet<()> {
    rotate_token_file();
    let mut rotation = JoinSet::new();
    rotation.spawn(async {
        let mut pace = tokio::time::interval(Duration::from_secs(1));
        loop {
            pace.tick().await;
            rotate_token_file();
        }
    });
    rotation
}

async fn move_records(broker: &str, settings: &Settings) {
    let _rotation = keep_token_file_valid();
    let clients = clients(broker, settings);
    let topic = unique("tokens");
    let task = owner(&topic, &[]);
    let mut producer = clients.producer(&task).await.unwrap();
    deliver(producer.as_mut(), &numbered(&topic, 0..1)).await;
    let first_token_expiry = Instant::now() + LIFETIME;
    clients.cluster_id().await.unwrap();
    let mut consumer = clients.consumer(&task, &topics(&[&topic])).await.unwrap();
    assigned(consumer.as_mut(), &[&topic]).await;
    assert_eq!(numbers(&read(consumer.as_mut(), 1).await), [0]);

    let mut pace = tokio::time::interval(Duration::from_secs(1));
    for number in 1.. {
        pace.tick().await;
        let is_last = Instant::now() > first_token_expiry;
        deliver(producer.as_mut(), &numbered(&topic, number..number + 1)).await;
        assert_eq!(numbers(&read(consumer.as_mut(), 1).await), [number]);
        if is_last {
            break;
        }
    }
    // The health check's client was not polled in the meantime, and the other two clients are new.
    clients.cluster_id().await.unwrap();
    assert!(clients.topic_exists(&task, &topic).await.unwrap());
    clients.read_compacted(&task, &topic, &|_| true).await.unwrap();
    consumer.close().await;
}

#[tokio::test]
async fn every_token_login_keeps_working_after_its_token_expires() {
    if let Some(child) = std::env::var_os(CHILD) {
        let (broker, settings): (String, Settings) = serde_json::from_str(child.to_str().unwrap()).unwrap();
        return move_records(&broker, &settings).await;
    }
    let mut setups = Vec::new();
    for case in cases::all() {
        setups.push(Setup::new(case).await);
    }
    join_all(setups.iter().map(Setup::run_child)).await;
}

/// The readers of offsets topics and of records use the same kind of consumer.
#[tokio::test]
async fn group_client_waits_for_a_token_during_an_outage_of_its_issuer() {
    let case = cases::all().into_iter().find(|case| case.issuer.has_outage);
    let setup = Setup::new(case.unwrap()).await;
    let (clients, name) = (clients(&setup.broker, &setup.settings()), unique("outage"));
    let group = clients.group(&name, &name, &name).unwrap();
    let has_recovered = || async {
        let is_renewed = setup.issuer.token_count() > 1;
        group.poll().await.unwrap();
        is_renewed && group.end_offset().await.is_ok()
    };
    wait_until("a login with a new token", DEADLINE, has_recovered)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_rejected_login_fails_the_task_without_showing_a_secret() {
    let wrong_secret = Case {
        options: r#"clientId="id" clientSecret="hunter2" scope="hunter2""#,
        settings: &[(URL, "http://{issuer}/token?key=hunter2")],
        issuer: Behavior {
            expects: &["another secret"],
            ..Behavior::default()
        },
        ..Case::default()
    };
    let untrusted = Case {
        settings: &[(URL, "https://{issuer}/token")],
        issuer: Behavior {
            uses_tls: true,
            ..Behavior::default()
        },
        ..wrong_secret
    };
    let forged = Case {
        options: r#"oauth.access.token="hunter2.hunter2.hunter2""#,
        settings: &[(
            "sasl.login.callback.handler.class",
            "JaasClientOauthLoginCallbackHandler",
        )],
        ..Case::default()
    };
    let check = async |(case, reason): (Case, &str)| {
        let setup = Setup::new(case).await;
        let clients = clients(&setup.broker, &setup.settings());
        let mut producer = clients.producer(&owner("rejected", &[])).await.unwrap();
        let records = numbered(&unique("rejected"), 0..1);
        let sent = tokio::time::timeout(DEADLINE, producer.send(&records)).await;
        for error in [
            sent.unwrap().unwrap_err(),
            clients.cluster_id().await.unwrap_err(),
        ] {
            let is_explained = |text: &str| text.contains(reason) && !text.contains("hunter2");
            assert!(
                matches!(&error, ClientError::Fatal(text) if is_explained(text)),
                "{error}"
            );
        }
    };
    let cases = [
        (wrong_secret, "401 Unauthorized (invalid_client)"),
        (untrusted, "not trusted"),
        (forged, "invalid_token"),
    ];
    join_all(cases.map(check)).await;
}
