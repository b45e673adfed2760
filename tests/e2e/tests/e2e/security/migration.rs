//! A running cluster goes from plain text to TLS, one process at a time.

use serde_json::json;

use super::*;
use crate::rest::Rest;

/// Appends a line to the source's file and waits until the sink's file matches it, with nothing lost or duplicated.
async fn a_record_flows(shell: &Shell) {
    shell.run("wc -l < in.txt >> in.txt").unwrap();
    shell.until("cmp in.txt out.txt").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_flow_while_a_cluster_moves_to_tls() {
    let shell = Shell::new().await;
    shell.run("towpath certs; touch in.txt").unwrap();
    shell.write(
        "access.yaml",
        "users: {admin: {certificate: true, roles: [admin]}}",
    );
    let all = [ports(), ports(), ports()];
    let members = [0, 1, 2]
        .map(|index| format!("{}=127.0.0.1:{}/{}", index + 1, all[index][2], all[index][1]))
        .join(",");
    let group = format!("--initial-members {members}");
    let mut nodes = [0, 1, 2].map(|index| shell.node(index + 1, all[index], &group));
    let endpoints = format!(
        "control.plane.endpoints={}",
        all.map(|[_, grpc, _]| format!("127.0.0.1:{grpc}")).join(",")
    );
    let mut plain = shell.worker("plain", &endpoints);
    plain.wait_for_line("registered with", TIMEOUT).await.unwrap();
    let (rest, topic) = (
        Rest::new(format!("http://127.0.0.1:{}", all[0][0])),
        format!("tls{}", shell.folder.path().file_name().unwrap().display()),
    );
    rest.create("source", crate::nodes::source("in.txt", &topic))
        .await;
    rest.create(
        &topic,
        json!({"connector.class": "FileStreamSink", "file": "out.txt", "topics": topic}),
    )
    .await;
    a_record_flows(&shell).await;

    let mut restart_each = async |flags: &str, worker: &Process| {
        let starts = || worker.output().unwrap().matches("task started").count();
        let before = starts();
        for (index, node) in nodes.iter_mut().enumerate() {
            node.terminate(TIMEOUT).await.unwrap();
            a_record_flows(&shell).await;
            let number = index + 1;
            *node = shell.node(
                number,
                all[index],
                &format!("{group} --tls-ca certs/ca.pem --tls-cert certs/node-{number}.pem {flags}"),
            );
            shell.until(&format!("{CURL} -f --cert certs/user-admin.pem https://127.0.0.1:{}/connector-plugins | grep FileStream", all[index][0])).await;
        }
        a_record_flows(&shell).await;
        assert!(
            before >= 2 && starts() == before,
            "a task was restarted:\n{}",
            worker.output().unwrap()
        );
    };
    restart_each("--allow-plain-text", &plain).await;

    let mut secured = shell.worker(
        "w1",
        &format!("{endpoints} {}", worker_tls("certs/worker-w1.pem")),
    );
    secured.wait_for_line("registered with", TIMEOUT).await.unwrap();
    plain.terminate(TIMEOUT).await.unwrap();
    a_record_flows(&shell).await;

    restart_each(
        "--require-tls --access-file access.yaml --audit-log audit",
        &secured,
    )
    .await;
    for [rest, ..] in all {
        shell.prints(&format!("{CURL} http://127.0.0.1:{rest}/"), "requires TLS");
    }
    // A worker needs no role to hand its own tasks over.
    secured.terminate(TIMEOUT).await.unwrap();
    shell.prints("grep worker.drain audit", r#""target":"w1","outcome":"done""#);

    // A node that has lost its access file is no way around the logins.
    nodes[2].terminate(TIMEOUT).await.unwrap();
    let flags = "--tls-ca certs/ca.pem --tls-cert certs/node-3.pem --require-tls";
    nodes[2] = shell.node(3, all[2], &format!("{group} {flags}"));
    let refused = format!(
        "{CURL} https://127.0.0.1:{}/connectors | grep 'requires logins'",
        all[2][0]
    );
    shell.until(&refused).await;
}
