//! The files of `towpath cluster init` with a host name, IPv6, an alias and a shared host. The deployment guide runs them
//! with IPv4 addresses.

use towpath_testkit::free_port;

use super::{Shell, ports};

#[tokio::test(flavor = "multi_thread")]
async fn running_cluster_accepts_renewed_certificates_and_rejects_a_removed_worker() {
    let shell = Shell::new().await;
    let [rest, grpc, peer] = ports();
    let admin = free_port().unwrap();
    let name = format!("init-{rest}");
    let init = format!("towpath cluster init {name}");
    let setup = format!(
        "{init} --nodes ::1 --workers ::1,localhost --allow-shared-hosts --brokers {} \
            --ports {rest},{grpc},{peer},{admin} > printed
         sed -n '/^  kcctl/,$p' printed | sh -e
         sed -i 's#/etc/towpath#/proc/self/cwd#; s#/var/lib/towpath/control-plane#.#; s/factor=3/factor=1/' \
            {name}/*.{{env,properties}}
         {init}
         cp -r {name}/machines/localhost copied",
        shell.kafka
    );
    shell.run(&setup).unwrap();

    let shared = format!("{name}/machines/::1");
    let settings = format!("$(grep ^TOWPATH {shared}/control-plane.env)");
    let worker = "towpath-worker worker.properties";
    let _processes = [
        shell.start(
            "node",
            &format!("env -C {shared} {settings} towpath-control-plane"),
        ),
        shell.start("shared", &format!("env -C {shared} {worker}")),
        shell.start("named", &format!("env -C copied {worker}")),
    ];
    shell.until("kcctl get workers | grep -c LIVE | grep -x 2").await;

    let by_alias = format!(
        "curl -fsS --cacert {name}/ca.pem --cert {name}/user-admin.pem \
         --connect-to '::[::1]:' https://lb.test:{rest}/connectors"
    );
    shell.fails(&by_alias, "subject name");
    shell.run(&format!("{init} --renew --aliases lb.test")).unwrap();
    shell.until(&by_alias).await;

    // This worker still has its certificate from before the renewal.
    shell.run(&format!("{init} --remove localhost")).unwrap();
    shell.until("kcctl get workers | grep 'localhost.*LOST'").await;
    shell.prints("kcctl get workers | grep LIVE", "::1");
}

#[tokio::test(flavor = "multi_thread")]
async fn expiring_certificates_are_reported_and_leaked_ones_are_all_revoked() {
    let shell = Shell::new().await;
    let [rest, grpc, peer] = ports();
    let admin = free_port().unwrap();
    let name = format!("expiry-{rest}");
    let init = format!("towpath cluster init {name}");
    let machine = format!("{name}/machines/127.0.0.1");
    let setup = format!(
        "{init} --nodes 127.0.0.1 --workers 127.0.0.1 --allow-shared-hosts --brokers {} \
            --ports {rest},{grpc},{peer},{admin}
         sed -i 's#/etc/towpath#/proc/self/cwd#; s#/var/lib/towpath/control-plane#.#; s/factor=3/factor=1/' \
            {name}/*.{{env,properties}}
         cp {name}/user-admin.pem leaked.pem
         {init} --renew
         towpath certs --dir {name} --days 20 node:1 worker:127.0.0.1
         cp {name}/node-1.pem {machine}/node.pem
         cp {name}/worker-127.0.0.1.pem {machine}/worker.pem",
        shell.kafka
    );
    shell.run(&setup).unwrap();

    let settings = format!("$(grep ^TOWPATH {machine}/control-plane.env)");
    let _processes = [
        shell.start(
            "node",
            &format!("env -C {machine} {settings} towpath-control-plane"),
        ),
        shell.start(
            "worker",
            &format!("env -C {machine} towpath-worker worker.properties"),
        ),
    ];
    let curl = |certificate: &str| format!("curl -fsS --cacert {name}/ca.pem --cert {certificate}");
    let as_admin = curl(&format!("{name}/user-admin.pem"));
    let urls = format!("https://127.0.0.1:{rest}/metrics http://127.0.0.1:{admin}/metrics");
    let both_have_days_left = |days: u32| {
        format!(
            "{as_admin} {urls} | awk -v now=$(date +%s) \
             '/^towpath_certificate_expiry_timestamp_seconds/ {{ print int(($2 - now) / 86400 + 0.5) }}' \
             | grep -cx {days} | grep -x 2"
        )
    };
    shell.until(&both_have_days_left(20)).await;
    shell
        .until("grep -q 'is expiring' node.log; grep -q 'is expiring' worker.log")
        .await;

    shell.run(&init).unwrap();
    shell.until(&both_have_days_left(365)).await;

    let connectors = format!("https://127.0.0.1:{rest}/connectors");
    let as_thief = format!("{} {connectors}", curl("leaked.pem"));
    shell.until(&as_thief).await;
    shell
        .run(&format!(
            "towpath certs revoke --dir {name} {name}/issued/*.pem; {init}"
        ))
        .unwrap();
    shell.until(&format!("! {as_thief}")).await;
    shell.prints(&format!("{as_admin} {connectors}"), "[]");
}
