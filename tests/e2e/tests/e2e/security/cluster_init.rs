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
