//! Unauthorized clients, workers and nodes are rejected with a reason, and the attempt is audited.

use super::*;

const TLS: &str = "--tls-ca certs/ca.pem --tls-cert certs/node-1.pem";
const GUARDED: &str =
    "--tls-crl certs/crl.pem --tls-ca-key certs/ca.key --access-file access.yaml --audit-log audit";

async fn guarded_node() -> (Shell, Process, Ports) {
    let (shell, ports) = (Shell::new().await, ports());
    shell
        .run("towpath certs; towpath certs --dir other; cat certs/ca.pem other/ca.pem > both.pem")
        .unwrap();
    shell.write(
        "access.yaml",
        "{open: [health], users: {admin: {certificate: true, roles: [admin]}}}",
    );
    let node = start(&shell, ports).await;
    let context = format!(
        "--cluster grpcs://127.0.0.1:{} --ca-cert certs/ca.pem --client-cert certs/user-admin.pem",
        ports[1]
    );
    shell
        .run(&format!("kcctl config set-context admin {context}"))
        .unwrap();
    (shell, node, ports)
}

async fn start(shell: &Shell, ports: Ports) -> Process {
    let node = shell.node(1, ports, &format!("{TLS} {GUARDED}"));
    shell
        .until(&format!("{CURL} -f https://127.0.0.1:{}/health", ports[0]))
        .await;
    node
}

/// Waits until the process has logged `said` and the audit log contains `audited`, then kills the process and clears
/// the audit log.
async fn expect_refused(shell: &Shell, mut process: Process, (said, audited): (&str, &str)) {
    process.wait_for_line(said, TIMEOUT).await.unwrap();
    shell
        .until(&format!("grep refused audit | grep '{audited}'"))
        .await;
    process.kill().unwrap();
    shell.write("audit", "");
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthorized_peers_are_rejected_with_a_reason_and_audited() {
    let (shell, _node, [rest, grpc, _]) = guarded_node().await;
    let worker =
        |id, lines: String| shell.worker(id, &format!("control.plane.endpoints=127.0.0.1:{grpc} {lines}"));

    // `get workers` uses gRPC on the REST port.
    for resource in ["connectors", "workers"] {
        shell.fails(
            &format!("kcctl --cluster http://127.0.0.1:{rest} get {resource}"),
            "requires TLS",
        );
    }
    shell.prints("cat audit; rm audit", "requires TLS");
    let foreign = shell.node(
        2,
        ports(),
        &format!("--tls-ca both.pem --tls-cert other/node-2.pem --join 127.0.0.1:{grpc}"),
    );
    expect_refused(&shell, foreign, ("UnknownCA", "UnknownIssuer")).await;
    for (id, lines, refusal) in [
        ("w1", String::new(), ("requires TLS", "requires TLS")),
        (
            "w1",
            worker_tls("other/worker-w1.pem"),
            ("UnknownCA", "UnknownIssuer"),
        ),
        (
            "w1",
            worker_tls("certs/user-admin.pem"),
            ("Only a worker", "user:admin.*worker.register"),
        ),
        (
            "w2",
            worker_tls("certs/worker-w1.pem"),
            ("not for worker", "worker:w1.*w2"),
        ),
    ] {
        expect_refused(&shell, worker(id, lines), refusal).await;
    }
    shell.prints("kcctl get workers -o json | tr -d ' '", "[]");
    shell.prints("kcctl cluster members -o json | grep -c '\"node\"'", "1");

    let mut known = worker("w1", worker_tls("certs/worker-w1.pem"));
    known.wait_for_line("registered with", TIMEOUT).await.unwrap();
    shell.run("towpath certs revoke certs/worker-w1.pem").unwrap();
    expect_refused(&shell, known, ("CertificateRevoked", "worker:w1.*Revoked")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_token_works_once_even_across_a_restart() {
    let (shell, mut node, first) = guarded_node().await;
    let join = format!(
        "towpath certs join https://127.0.0.1:{} --token $(cat token) --out joined.pem",
        first[0]
    );
    shell
        .run(&format!("towpath certs token node:2 > token; {join}"))
        .unwrap();
    node.kill().unwrap();
    let _node = start(&shell, first).await;
    shell.fails(&join, "already been used");
    shell.prints(
        "grep 'already been used' audit",
        r#""target":"node:2","outcome":"refused""#,
    );

    let second = ports();
    let mut joined = shell.node(
        2,
        second,
        &format!(
            "--tls-ca certs/ca.pem --tls-cert joined.pem {GUARDED} --join 127.0.0.1:{}",
            first[1]
        ),
    );
    joined
        .wait_for_line("this node is a member", TIMEOUT)
        .await
        .unwrap();
    // The follower forwards the identity from the client's certificate to the leader.
    shell
        .until(&format!(
            "{CURL} -f --cert certs/user-admin.pem https://127.0.0.1:{}/connectors",
            second[0]
        ))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_https_listener_forwards_client_credentials() {
    let (shell, _node, [rest, grpc, _]) = guarded_node().await;
    let port = free_port().unwrap();
    let made = shell
        .run("echo s3cret | towpath credentials password; towpath credentials token")
        .unwrap();
    let [password, token, hash] = made.lines().collect::<Vec<_>>()[..] else {
        panic!("{made}")
    };
    shell.write("token", token);
    shell.write(
        "access.yaml",
        &format!(
            "users: {{ann: {{password: '{password}', token: '{hash}', roles: [viewer]}}, \
             bob: {{password: '{password}', roles: [admin]}}}}"
        ),
    );
    let _worker = shell.worker(
        "w1",
        &format!(
            "control.plane.endpoints=https://127.0.0.1:{grpc} listeners=https://127.0.0.1:{port} \
         listeners.https.ssl.keystore.location=certs/worker-w1.pem {}",
            worker_tls("certs/worker-w1.pem")
        ),
    );
    let kcctl = |login| {
        format!(
            "kcctl config set-context admin --cluster https://127.0.0.1:{port} --ca-cert certs/ca.pem {login}; kcctl get plugins"
        )
    };
    shell.until(&kcctl("--token-file token")).await;
    shell.prints(&kcctl("--username ann --password s3cret"), "FileStreamSource");
    shell.fails(&kcctl(""), "unauthorized");

    // These commands are gRPC calls, on the REST port of a node and on that of a worker.
    for port in [rest, port] {
        let kcctl = |login: &str, command: &str| {
            format!(
                "kcctl config set-context admin --cluster https://127.0.0.1:{port} --ca-cert certs/ca.pem {login}
                 kcctl {command}"
            )
        };
        let (viewer, admin) = ("--token-file token", "--username bob --password s3cret");
        shell.prints(&kcctl(viewer, "get workers"), "LIVE");
        shell.prints(&kcctl(viewer, "cluster members"), &format!("127.0.0.1:{grpc}"));
        shell.fails(&kcctl(viewer, "worker drain w1"), "operator");
        // The worker's certificate allows this call, but not on behalf of a client.
        shell.fails(&kcctl("", "worker drain w1"), "unauthorized");
        shell.prints(&kcctl(admin, "worker drain w1; kcctl get workers"), "DRAINING");
        shell.prints(&kcctl(admin, "worker undrain w1; kcctl get workers"), "LIVE");
        let backup = format!("cluster backup {port}.backup; test -s {port}.backup");
        shell.run(&kcctl(admin, &backup)).unwrap();
    }
    shell.prints("grep worker.undrain audit | grep -c bob", "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_startup_rejects_inconsistent_or_invalid_security_flags() {
    let shell = Shell::new().await;
    shell.run("towpath certs; towpath certs --dir other").unwrap();
    for (tls, flags, said) in [
        ("", "--require-tls", "`--require-tls` needs TLS"),
        ("", "--access-file a", "`--access-file` needs TLS"),
        ("", "--tls-cert certs/node-1.pem", "needs `--tls-ca`"),
        (
            "",
            "--tls-ca certs/ca.pem --tls-cert certs/worker-w1.pem",
            "not a node's",
        ),
        (TLS, "--allow-plain-text --access-file a", "cannot be combined"),
        (TLS, "--allow-plain-text --require-tls", "cannot be combined"),
        (TLS, "--tls-key certs/node-2.pem", "`--tls-key`"),
        (TLS, "--tls-crl other/crl.pem", "`--tls-crl`"),
        (TLS, "--access-file missing", "`--access-file` names `missing`"),
        (TLS, "--audit-log no/folder", "`--audit-log` names"),
    ] {
        let mut node = shell.node(1, [0; 3], &format!("{tls} {flags}"));
        assert_eq!(node.wait(TIMEOUT).await.unwrap().code(), Some(64), "{flags}");
        let output = node.output().unwrap();
        assert!(output.contains(said), "{flags}: {output}");
    }
}
