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
    let shell = Shell::new().await;
    let [rest, grpc, peer] = ports();
    let admin = free_port().unwrap();
    // The rehearsal of `docs/operate/cluster.md`, with one node, and with a name that is unique on the shared broker.
    let name = format!("grpc-{}-{rest}", std::process::id());
    let rehearsal = format!(
        "towpath cluster init {name} --nodes 127.0.0.1 --workers 127.0.0.11,127.0.0.12 --brokers {} \
            --ports {rest},{grpc},{peer},{admin}
         sed -i 's#/etc/towpath#/proc/self/cwd#; s#/var/lib/towpath/control-plane#.#; s/factor=3/factor=1/' \
            {name}/*.{{env,properties}}
         towpath cluster init {name} | sed -n '/^  kcctl/,$p' | sh -e",
        shell.kafka
    );
    shell.run(&rehearsal).unwrap();

    let start =
        |host: &str, command: &str| shell.start(host, &format!("env -C {name}/machines/{host} {command}"));
    let settings = format!("$(grep ^TOWPATH {name}/machines/127.0.0.1/control-plane.env)");
    let _node = start("127.0.0.1", &format!("{settings} towpath-control-plane"));
    let _workers = ["127.0.0.11", "127.0.0.12"].map(|host| start(host, "towpath-worker worker.properties"));
    shell.until("kcctl get workers | grep -c LIVE | grep -x 2").await;

    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "grpc_original").await;
    let copy = Postgres::create(&services, "grpc_copy").await;
    let orders =
        "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 1000)";
    assert_eq!(source.sql(orders).await, "");

    let page = std::fs::read_to_string(repository_root().join("docs/develop/grpc.md")).unwrap();
    let script: String = blocks(&page, "sh").collect();
    let script = script
        .replace("127.0.0.1:7083", &format!("127.0.0.1:{grpc}"))
        .replace("production", &name);
    let script = format!(
        "export SOURCE_URL={} TARGET_URL={} PATH={}:$PATH\n{script}",
        source.url(),
        copy.url(),
        binary("towpath").unwrap().parent().unwrap().display()
    );
    let printed = run_with_generators(&shell, &script);

    assert_eq!(blocks(&page, "text").count(), 3);
    assert_eq!(printed, blocks(&page, "text").collect::<String>());
    assert_eq!(copy.digest(&["orders"]).await, source.digest(&["orders"]).await);
    assert_eq!(source.sql("SELECT pubname FROM pg_publication").await, "");
    shell
        .run("ls java/io/towpath/v1/{ConnectorsGrpc,SourceOffset}.java")
        .unwrap();
}
