//! Runs the commands of `docs/develop/grpc.md`: generates stubs for Python, Go and Java, and runs the examples.

use super::*;
use crate::replicate::Postgres;

/// The contents of the page's code blocks in one language.
fn blocks<'a>(page: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// Runs a script with the stub generators installed. Unlike `Shell::run`, it keeps `HOME`, which holds Go's caches.
fn run_with_generators(shell: &Shell, script: &str) -> String {
    let services = repository_root().join("tests/services");
    let output = Command::new(&services)
        .arg("python-tool")
        .arg(&services)
        .args(["protoc-tool", "bash", "-ec", script])
        .current_dir(&shell.folder)
        .env("TOWPATH_SOURCE", repository_root())
        .env("no_grpc_proxy", "127.0.0.1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{script}\n{printed}\n{errors}");
    printed
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_grpc_guide_run_with_tls_and_a_token() {
    Services::install(&[Service::Python, Service::Protoc])
        .await
        .unwrap();
    let (shell, ports) = (Shell::new().await, ports());
    let setup = r#"towpath certs
        towpath credentials token > team.token
        echo "users: {team: {token: '$(tail -1 team.token)', roles: ['editor:orders-*']}}" > access.yaml"#;
    shell.run(setup).unwrap();
    let flags = "--require-tls --tls-cert certs/node-1.pem --tls-ca certs/ca.pem --access-file access.yaml";
    let _node = shell.node(1, ports, flags);
    let address = format!("127.0.0.1:{}", ports[1]);
    let tls = worker_tls("certs/worker-w1.pem");
    let settings = format!("control.plane.endpoints={address} offset.flush.interval.ms=200 {tls}");
    let _worker = shell.worker("w1", &settings);
    let plugins = format!(
        "{CURL} -H \"Authorization: Bearer $(head -1 team.token)\" https://127.0.0.1:{}/connector-plugins",
        ports[0]
    );
    shell.until(&format!("{plugins} | grep FileStreamSource")).await;

    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "grpc_original").await;
    let copy = Postgres::create(&services, "grpc_copy").await;
    let orders =
        "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 1000)";
    assert_eq!(source.sql(orders).await, "");

    let page = std::fs::read_to_string(repository_root().join("docs/develop/grpc.md")).unwrap();
    let script: String = blocks(&page, "sh").collect();
    let script = format!(
        "export SOURCE_URL={} TARGET_URL={}\n{script}",
        source.url(),
        copy.url()
    );
    let printed = run_with_generators(&shell, &script.replace("127.0.0.1:7083", &address));

    assert_eq!(blocks(&page, "text").count(), 3);
    assert_eq!(printed, blocks(&page, "text").collect::<String>());
    assert_eq!(copy.digest(&["orders"]).await, source.digest(&["orders"]).await);
    assert_eq!(source.sql("SELECT pubname FROM pg_publication").await, "");
    shell
        .run("ls java/io/towpath/v1/{ConnectorsGrpc,SourceOffset}.java")
        .unwrap();
}
