//! Tests for `SSL_CERT_FILE` and the proxy variables. A process cannot safely change its own environment, so the test
//! runs itself again in a child process.

use rustls::version::TLS13;
use towpath_http_client::{Credentials, Proxy, ProxyServer, Tls, Verification, builder};
use towpath_testkit::http::{Mock, Request, reply};

use crate::server::{Identity, leaf};

/// The environment variable that passes the ports of the proxy and of the three servers to the child process.
const PORTS: &str = "TOWPATH_TEST_PORTS";

#[tokio::test]
async fn the_environment_adds_roots_and_its_proxy_is_used_only_on_request() {
    if let Some(ports) = std::env::var_os(PORTS) {
        let ports: Vec<u16> = ports
            .to_str()
            .unwrap()
            .split(' ')
            .map(|port| port.parse().unwrap())
            .collect();
        return as_client(ports.try_into().unwrap()).await;
    }
    let (ca, issued) = Identity::issued(&leaf("x", &["localhost"]));
    let (other_ca, unnamed) = Identity::issued(&leaf("localhost", &[]));
    let bundle = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&bundle, ca.pem() + &other_ca.pem()).unwrap();
    let servers = [
        Mock::start(|_| reply(200, "proxy")),
        Mock::start(|_| reply(200, "direct")),
        issued.serve(&TLS13),
        unnamed.serve(&TLS13),
    ];
    let ports = servers.each_ref().map(|server| server.address.port().to_string());

    let child = tokio::process::Command::new(std::env::current_exe().unwrap())
        .arg("the_environment_adds_roots")
        .env_clear()
        .env(PORTS, ports.join(" "))
        .env("SSL_CERT_FILE", bundle.path())
        .env("HTTP_PROXY", format!("http://{}", servers[0].address))
        .output();
    let output = child.await.unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    let has_login = |request: &Request| request.header("proxy-authorization") == Some("Basic bWU6cCU0MXNz");
    assert_eq!(
        Vec::from_iter(servers[0].requests().iter().map(has_login)),
        [false, true]
    );
}

async fn as_client([proxy, plain, issued, unnamed]: [u16; 4]) {
    let get = async |tls: &Tls, proxy: Proxy, url: String| {
        let client = builder(tls, &proxy).unwrap().build().unwrap();
        client.get(url).send().await.ok()?.text().await.ok()
    };
    let tls = Tls::read("", |_| None, Verification::Full).unwrap();
    let configured = Proxy::Server(ProxyServer {
        host_key: "proxy.host",
        host: "127.0.0.1".to_owned(),
        port: proxy.into(),
        credentials: Some(Credentials::new("me", "p%41ss")),
    });
    for (proxy, expected) in [
        (Proxy::Direct, "direct"),
        (Proxy::Environment, "proxy"),
        (configured, "proxy"),
    ] {
        assert_eq!(
            get(&tls, proxy, format!("http://127.0.0.1:{plain}"))
                .await
                .unwrap(),
            expected
        );
    }

    let is_trusted = async |tls: &Tls, port: u16| {
        get(tls, Proxy::Direct, format!("https://localhost:{port}"))
            .await
            .is_some()
    };
    assert!(is_trusted(&tls, issued).await);
    assert!(
        !is_trusted(&tls, unnamed).await,
        "a common name needs a trust store"
    );
    let pem = Identity::self_signed(&leaf("x", &[])).pem();
    let store = |key: &str| (key == "ssl.truststore.certificates").then_some(pem.as_str());
    let tls = Tls::read("", store, Verification::Full).unwrap();
    assert!(
        !is_trusted(&tls, issued).await,
        "a trust store replaces the default roots"
    );
}
