//! Kerberos logins with a real KDC, whose tickets last ten seconds.

use super::*;

const OPTIONS: &str = "-Djava.security.krb5.conf=kdc/krb5.conf -Djavax.net.ssl.trustStore=keys/ca.pem";
const MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required";

async fn kerberos_shell() -> Shell {
    let shell = secure_shell().await;
    let services = Services::require(&[Service::Kdc]).await.unwrap();
    std::os::unix::fs::symlink(services.kdc_folder(), shell.folder.path().join("kdc")).unwrap();
    shell
}

fn keytab_entry(principal: &str, keytab: &str) -> String {
    format!(
        "{MODULE} useKeyTab=true storeKey=true keyTab=\"{keytab}\" principal=\"{principal}@TOWPATH.TEST\";"
    )
}

/// Waits until every ticket that has been issued so far has expired.
async fn outlive_tickets(shell: &Shell) {
    shell
        .run("kdc/kinit -k -t kdc/users.keytab -c witness other")
        .unwrap();
    shell.until("! kdc/klist -s -c witness").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keytab_login_survives_ticket_expiry_and_a_second_principal_is_rejected() {
    let shell = kerberos_shell().await;
    // A shell would not find the file under this name.
    let keytab = "the worker's $HOME; %{keytab}";
    let folder = shell.folder.path();
    std::fs::copy(folder.join("kdc/users.keytab"), folder.join(keytab)).unwrap();
    let port = shell.login_file(&[
        "sasl.kerberos.service.name=kafka",
        &format!("sasl.jaas.config={}", keytab_entry("worker", keytab)),
    ]);
    let _worker = shell.standalone(OPTIONS).await;
    shell.copy_through_kafka(port, "before").await;
    outlive_tickets(&shell).await;
    shell.copy_through_kafka(port, "after").await;
    shell.run("echo three >> before.in").unwrap();
    shell.until("cmp before.in before.out").await;
    shell.prints("cat kdc/kdc.log", "worker@TOWPATH.TEST for kafka/localhost");
    shell
        .run("! grep 'other@TOWPATH.TEST for kafka/' kdc/kdc.log")
        .unwrap();

    let second = serde_json::json!({
        "connector.class": "FileStreamSink", "file": "second.out", "topics": "unused",
        "consumer.override.sasl.jaas.config": keytab_entry("other", keytab),
    });
    shell.create_connector(port, "second", second);
    let status = format!("curl -sS http://127.0.0.1:{port}/connectors/second-{port}/status");
    shell
        .until(&format!("{status} | grep 'FAILED.*one Kerberos identity'"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_cache_from_a_jaas_file_is_renewed() {
    let shell = kerberos_shell().await;
    let entry = format!("{MODULE} useTicketCache=true ticketCache=\"cache\" serviceName=kafka;");
    shell.write("jaas", &format!("KafkaClient {{ {entry} }};"));
    let port = shell.login_file(&["sasl.mechanism=GSSAPI", "sasl.kerberos.kinit.cmd=kdc/kinit"]);
    let options = format!("{OPTIONS} {JAAS_FILE}");
    shell.refuses_to_start(&options, "run `kinit` first");
    shell
        .run("kdc/kinit -r 1h -k -t kdc/users.keytab -c cache cached")
        .unwrap();
    let _worker = shell.standalone(&options).await;
    outlive_tickets(&shell).await;
    shell.copy_through_kafka(port, "after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kerberos_login_that_fails_stops_the_worker() {
    let shell = kerberos_shell().await;
    let keytab = "kdc/users.keytab";
    let login_file = |entry: String| {
        shell.login_file(&[
            "sasl.kerberos.service.name=kafka",
            &format!("sasl.jaas.config={entry}"),
        ]);
    };
    login_file(keytab_entry("worker", "missing"));
    shell.refuses_to_start(
        OPTIONS,
        "`sasl.jaas.config` has a Kerberos login that failed: cannot read `missing`",
    );
    login_file(keytab_entry("stranger", keytab));
    shell.refuses_to_start(OPTIONS, "check that `keyTab` has a current key for `principal`");
    login_file(keytab_entry("worker", keytab));
    let line = format!("producer.sasl.jaas.config={}", keytab_entry("other", keytab));
    shell
        .run(&format!("printf '\\n%s' '{line}' >> w.properties"))
        .unwrap();
    shell.refuses_to_start(
        OPTIONS,
        "`producer.sasl.jaas.config` must have the same `principal`",
    );
}
