//! Runs the command in a temporary folder, and reads its files as the programs do.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use clap::Parser;
use tempfile::TempDir;
use towpath_config_files::properties;
use towpath_transport::{CertificateRequest, ClientAuth, PemFile, PemFiles, Subject, Tls, unix_seconds};
use towpath_types::Chain;

use super::*;

const THREE_NODES: &str = "--nodes n1,n2,n3 --workers w1,w2 --brokers kafka:9092";

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    args: InitArgs,
}

struct Cluster {
    folder: PathBuf,
    _parent: TempDir,
}

impl Cluster {
    fn empty(path: &str) -> Self {
        let parent = tempfile::tempdir().unwrap();
        Self {
            folder: parent.path().join(path),
            _parent: parent,
        }
    }

    fn new(options: &str) -> Self {
        let cluster = Self::empty("prod");
        cluster.init(options).unwrap();
        cluster
    }

    fn init(&self, options: &str) -> Result<String, String> {
        let start = ["init", self.folder.to_str().unwrap()];
        let words = start.into_iter().chain(options.split_whitespace());
        let cli = Cli::try_parse_from(words).map_err(|error| error.to_string())?;
        let lines = init(&cli.args).map_err(|error| Chain(&error).to_string())?;
        Ok(lines.join("\n"))
    }

    /// Asserts that the options are refused with this text, and that no file changes.
    #[track_caller]
    fn refuses(&self, options: &str, expected: &str) {
        let before = self.files();
        let error = self.init(options).unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert_eq!(self.files(), before);
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap()
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.join(file), text).unwrap();
    }

    fn append(&self, file: &str, text: &str) {
        self.write(file, &(self.read(file) + text));
    }

    /// Returns the last value of a key in a file below `machines`.
    fn setting(&self, file: &str, key: &str) -> String {
        let entries = properties::parse(&self.read(&format!("machines/{file}"))).unwrap();
        BTreeMap::from_iter(entries).remove(key).expect(key)
    }

    /// Returns the text of all files, by their paths in the cluster's folder.
    fn files(&self) -> BTreeMap<String, String> {
        let files = paths_below(&self.folder)
            .into_iter()
            .filter(|path| path.is_file());
        let entry = |path: PathBuf| {
            let name = path.strip_prefix(&self.folder).unwrap().display().to_string();
            (name, fs::read_to_string(path).unwrap())
        };
        files.map(entry).collect()
    }

    /// Returns the files of `before` that now have another text.
    fn changed_since(&self, before: &BTreeMap<String, String>) -> Vec<String> {
        let now = self.files();
        let changed = before.keys().filter(|name| now.get(*name) != before.get(*name));
        changed.cloned().collect()
    }

    fn pem(&self, file: &str) -> PemFile {
        PemFile::new(file, self.folder.join(file))
    }

    /// Loads a certificate with the CA and the revocation list that the node `n1` has.
    fn tls(&self, certificate: &str) -> Tls {
        let files = PemFiles {
            certificate: Some(self.pem(certificate)),
            key: None,
            authorities: Some(self.pem("machines/n1/ca.pem")),
            revocations: Some(self.pem("machines/n1/crl.pem")),
        };
        files.load(ClientAuth::Required).unwrap()
    }

    fn is_accepted(&self, certificate: &str) -> bool {
        self.tls(certificate).verify_own_certificate().is_ok()
    }

    fn subject(&self, certificate: &str) -> String {
        self.tls(certificate).subject().unwrap().to_string()
    }

    fn listing(&self, host: &str) -> String {
        let folder = self.folder.join("machines").join(host);
        let paths = paths_below(&folder);
        let names = paths
            .iter()
            .map(|path| path.file_name().unwrap().to_str().unwrap());
        Vec::from_iter(names).join(" ")
    }
}

fn paths_below(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in folder.read_dir().into_iter().flatten() {
        let path = entry.unwrap().path();
        paths.extend(paths_below(&path));
        paths.push(path);
    }
    paths.sort();
    paths
}

#[test]
fn machine_gets_only_its_own_secrets() {
    let cluster = Cluster::new(THREE_NODES);

    assert_eq!(
        cluster.listing("n2"),
        "access.yaml ca.pem control-plane.env crl.pem node.pem session.key"
    );
    assert_eq!(
        cluster.listing("w1"),
        "ca.pem crl.pem secrets worker.pem worker.properties"
    );
    for secret in ["ca.key", "admin.password", "machines/n1/node.pem"] {
        let text = cluster.read(secret);
        let key = text.rsplit("-----BEGIN").next().unwrap().trim();
        let mut files = cluster.files();
        files.retain(|_, text| text.contains(key));
        assert_eq!(Vec::from_iter(files.keys()), [secret]);
    }
}

#[test]
fn only_the_owner_can_read_folders_and_secrets() {
    let cluster = Cluster::new(THREE_NODES);

    let mut paths = paths_below(&cluster.folder);
    paths.push(cluster.folder.clone());
    for path in paths {
        let is_pem = path.extension().is_some_and(|extension| extension == "pem");
        let is_public = is_pem && !fs::read_to_string(&path).unwrap().contains("PRIVATE KEY");
        let mode = path.metadata().unwrap().permissions().mode();
        assert!(is_public || mode & 0o077 == 0, "{}: {mode:o}", path.display());
    }
}

#[test]
fn second_run_changes_nothing_in_any_order_or_spelling() {
    let cluster = Cluster::new("--nodes n1,fd00::2,10.0.0.3 --workers w1 --brokers kafka:9092 --aliases lb");
    fs::remove_file(cluster.folder.join("admin.password")).unwrap();
    let before = cluster.files();

    for options in [
        "",
        "--nodes ::ffff:10.0.0.3,[FD00:0::2],N1. --workers W1 --aliases lb",
    ] {
        let printed = cluster.init(options).unwrap();
        assert_eq!(printed.matches("unchanged").count(), 4, "{printed}");
        assert_eq!(cluster.files(), before);
    }
}

#[test]
fn names_and_both_address_families_get_usable_addresses() {
    let cluster = Cluster::new(
        "--nodes n1,10.0.0.2,fd00::3 --workers w1,fd00::4 --brokers kafka:9092,[fd00::9]:9093 --ports 1,2,3,4",
    );

    for (file, key, value) in [
        (
            "n1/control-plane.env",
            "TOWPATH_INITIAL_MEMBERS",
            "1=n1:3/2,2=10.0.0.2:3/2,3=[fd00::3]:3/2",
        ),
        ("n1/control-plane.env", "TOWPATH_PEER_ADDRESS", ":3"),
        ("10.0.0.2/control-plane.env", "TOWPATH_GRPC_ADDRESS", "10.0.0.2:2"),
        ("fd00::3/control-plane.env", "TOWPATH_REST_ADDRESS", "[fd00::3]:1"),
        ("w1/worker.properties", "worker.admin.listener", ":4"),
        (
            "fd00::4/worker.properties",
            "worker.admin.listener",
            "[fd00::4]:4",
        ),
        (
            "w1/worker.properties",
            "bootstrap.servers",
            "kafka:9092,[fd00::9]:9093",
        ),
    ] {
        assert_eq!(cluster.setting(file, key), value);
    }
    assert_eq!(cluster.subject("machines/fd00::4/worker.pem"), "worker:fd00::4");
    let hosts = cluster.pem("machines/fd00::3/node.pem").read_hosts().unwrap();
    assert_eq!(hosts, ["fd00::3"]);
}

#[test]
fn growth_keeps_ids_secrets_and_edits_and_gives_all_workers_the_same_nodes() {
    let cluster = Cluster::new(THREE_NODES);
    cluster.append("worker.properties", "security.protocol=SSL");
    cluster.append("machines/w1/worker.properties", "worker.labels=zone=a\n");
    cluster.append("access.yaml", "  bob: {certificate: true, roles: [viewer]}\n");
    cluster.init("").unwrap();
    let before = cluster.files();

    cluster.init("--nodes n5,n2,n4 --workers w3").unwrap();

    let expected = [
        "cluster.json",
        "machines/n1/control-plane.env",
        "machines/n2/control-plane.env",
        "machines/n3/control-plane.env",
        "machines/w1/worker.properties",
        "machines/w2/worker.properties",
    ];
    assert_eq!(cluster.changed_since(&before), expected);
    for (host, id) in [("n2", "2"), ("n5", "4"), ("n4", "5")] {
        assert_eq!(
            cluster.setting(&format!("{host}/control-plane.env"), "TOWPATH_NODE_ID"),
            id
        );
        assert!(cluster.is_accepted(&format!("machines/{host}/node.pem")));
        assert!(
            cluster
                .read(&format!("machines/{host}/access.yaml"))
                .contains("bob")
        );
    }
    for worker in ["w1", "w2", "w3"] {
        let file = format!("{worker}/worker.properties");
        let endpoints = cluster.setting(&file, "control.plane.endpoints");
        assert_eq!(endpoints, "n1:7083,n2:7083,n3:7083,n5:7083,n4:7083");
        assert_eq!(cluster.setting(&file, "security.protocol"), "SSL");
    }
    assert_eq!(cluster.setting("w1/worker.properties", "worker.labels"), "zone=a");
    assert!(!cluster.read("machines/w3/worker.properties").contains("zone=a"));
}

#[test]
fn edit_of_generated_text_is_refused_until_it_moves_to_the_shared_file() {
    let edits = [
        ("n2", "access.yaml", "[health]", "[health, metrics]"),
        ("w1", "worker.properties", "factor=3", "factor=2"),
    ];
    let cluster = Cluster::new(THREE_NODES);
    for (host, name, old, new) in edits {
        let file = format!("machines/{host}/{name}");
        cluster.write(&file, &cluster.read(&file).replace(old, new));

        cluster.refuses("--renew --remove w2", &format!("{file}` has edits"));

        cluster.write(name, &cluster.read(name).replace(old, new));
        fs::remove_file(cluster.folder.join(&file)).unwrap();
        cluster.init("").unwrap();
        assert!(cluster.read(&file).contains(new));
    }
}

#[test]
fn shared_file_cannot_override_a_generated_key() {
    let cluster = Cluster::new(THREE_NODES);
    cluster.append("worker.properties", "bootstrap.servers : other:9092\n");

    cluster.refuses("", "sets `bootstrap.servers`");
}

#[test]
fn alias_reissues_only_the_certificates_of_nodes() {
    let cluster = Cluster::new(THREE_NODES);
    let before = cluster.files();

    cluster.init("--aliases connect.example.com").unwrap();

    let expected = [
        "cluster.json",
        "machines/n1/node.pem",
        "machines/n2/node.pem",
        "machines/n3/node.pem",
    ];
    assert_eq!(cluster.changed_since(&before), expected);
    let hosts = cluster.pem("machines/n3/node.pem").read_hosts().unwrap();
    assert_eq!(hosts, ["n3", "connect.example.com"]);
}

#[test]
fn renewal_replaces_only_certificates_and_the_old_ones_stay_valid() {
    let cluster = Cluster::new("--nodes n1 --workers w1 --brokers kafka:9092 --aliases lb");
    let before = cluster.files();

    cluster.init("--renew").unwrap();

    let certificates = ["machines/n1/node.pem", "machines/w1/worker.pem", "user-admin.pem"];
    assert_eq!(cluster.changed_since(&before), certificates);
    for file in certificates {
        cluster.write("old.pem", &before[file]);
        assert!(cluster.is_accepted(file) && cluster.is_accepted("old.pem"));
        assert_eq!(cluster.subject(file), cluster.subject("old.pem"));
    }
    assert_eq!(cluster.pem(certificates[0]).read_hosts().unwrap(), ["n1", "lb"]);
}

#[test]
fn revoked_certificate_is_replaced_and_every_machine_gets_the_list() {
    let cluster = Cluster::new(THREE_NODES);
    cluster.write("old.pem", &cluster.read("machines/w1/worker.pem"));
    let authority = crate::certs::open_or_create(&cluster.folder, |_| {}).unwrap();
    let list = authority.revoke(&cluster.pem("crl.pem"), &cluster.pem("old.pem"));
    cluster.write("crl.pem", &list.unwrap());

    let printed = cluster.init("").unwrap();

    assert_eq!(printed.matches("updated crl.pem").count(), 5, "{printed}");
    assert!(!cluster.is_accepted("old.pem"));
    assert!(cluster.is_accepted("machines/w1/worker.pem"));
}

#[test]
fn removal_revokes_every_certificate_of_the_host_and_retires_its_id() {
    let cluster = Cluster::new(THREE_NODES);
    cluster.write("first.pem", &cluster.read("machines/n3/node.pem"));
    cluster.init("--renew").unwrap();
    cluster.write("second.pem", &cluster.read("machines/n3/node.pem"));
    let session_key = cluster.read("machines/n3/session.key");

    let printed = cluster.init("--remove n3 --nodes n4").unwrap();

    assert!(!cluster.files().values().any(|text| *text == session_key));
    assert!(printed.contains("empty its data directory"), "{printed}");
    assert!(printed.contains("`kcctl cluster remove 3`"), "{printed}");
    assert!(!cluster.is_accepted("first.pem") && !cluster.is_accepted("second.pem"));
    assert!(cluster.is_accepted("machines/n2/node.pem"));
    assert!(!cluster.folder.join("machines/n3").exists());
    assert_eq!(
        cluster.setting("n4/control-plane.env", "TOWPATH_INITIAL_MEMBERS"),
        "1=n1:7084/7083,2=n2:7084/7083,4=n4:7084/7083"
    );
}

#[test]
fn run_that_keeps_no_majority_of_the_nodes_is_refused() {
    let cluster = Cluster::new(THREE_NODES);

    cluster.refuses(
        "--remove n1,n2,n3 --nodes n4,n5,n6",
        "only 0 of the cluster's 3 nodes",
    );
    cluster.refuses("--remove n1,n2 --nodes n4,n5", "only 1 of the cluster's 3 nodes");
    cluster.refuses("--remove n1,n2 --nodes n1,n2", "only 1 of the cluster's 3 nodes");
    cluster.refuses("--remove n1,n2", "one node at a time");
}

#[test]
fn cluster_shrinks_in_steps_to_one_node_which_cannot_be_replaced() {
    let cluster = Cluster::new("--nodes n1,n2,n3,n4,n5 --workers w1 --brokers kafka:9092");

    cluster.init("--remove n4,n5").unwrap();
    cluster.init("--remove n3").unwrap();
    assert!(cluster.init("").unwrap().contains("number of nodes is even"));
    cluster.refuses("--remove n2 --nodes n6,n7", "only 1 of the cluster's 2 nodes");
    cluster.init("--remove n2").unwrap();

    let members = cluster.setting("n1/control-plane.env", "TOWPATH_INITIAL_MEMBERS");
    assert_eq!(members, "1=n1:7084/7083");
    cluster.refuses("--remove n1 --nodes n6", "take a backup");
    cluster.refuses("--remove n1", "no nodes");
}

#[test]
fn access_file_that_the_nodes_would_reject_reaches_no_machine() {
    let cluster = Cluster::new(THREE_NODES);
    let valid = cluster.read("access.yaml");

    for (user, expected) in [
        ("bob: {certificate: true, roles: [admn]}", "`admn` is not a role"),
        (
            "123456789012345678901: {certificate: true, roles: []}",
            "too long: quote it",
        ),
    ] {
        cluster.write("access.yaml", &format!("{valid}  {user}\n"));
        cluster.refuses("--renew --remove w2", expected);
    }
}

#[test]
fn earliest_expiry_is_printed_and_renewed_in_the_last_third_of_the_lifetime() {
    let cluster = Cluster::new(THREE_NODES);
    let authority = crate::certs::open_or_create(&cluster.folder, |_| {}).unwrap();

    for (days, worker, expected) in [(130, "w3", "130 days left"), (120, "w4", "365 days left")] {
        let request = CertificateRequest {
            subject: Subject::Worker("w1".to_owned()),
            hosts: Vec::new(),
            expires: unix_seconds() + days * 86_400,
        };
        cluster.write("machines/w1/worker.pem", &authority.issue(&request).unwrap());

        let printed = cluster.init(&format!("--workers {worker}")).unwrap();

        assert!(printed.contains(expected), "{printed}");
    }
}

#[test]
fn lost_inventory_is_not_replaced() {
    let cluster = Cluster::new(THREE_NODES);
    fs::remove_file(cluster.folder.join("cluster.json")).unwrap();

    cluster.refuses(THREE_NODES, "no cluster.json: put that file back");
}

#[test]
fn lost_authority_is_not_replaced() {
    let cluster = Cluster::new(THREE_NODES);
    for file in ["ca.key", "ca.pem"] {
        fs::remove_file(cluster.folder.join(file)).unwrap();
    }

    cluster.refuses("--workers w3", "ca.key` is missing");
}

#[test]
fn node_and_worker_share_a_host_only_on_request() {
    let cluster = Cluster::new(THREE_NODES);
    cluster.refuses("--workers n1", "`--allow-shared-hosts`");
    cluster.refuses("--nodes w1,w2", "`--allow-shared-hosts`");

    cluster.init("--workers n1 --allow-shared-hosts").unwrap();
    let printed = cluster.init("").unwrap();

    assert_eq!(printed.matches("(node 1 and worker): unchanged").count(), 1);
    assert_eq!(cluster.subject("machines/n1/node.pem"), "node:1");
    assert_eq!(cluster.subject("machines/n1/worker.pem"), "worker:n1");
    assert!(
        cluster
            .pem("machines/n1/worker.pem")
            .read_hosts()
            .unwrap()
            .is_empty()
    );
}

#[test]
fn unusable_lists_are_refused_before_anything_is_written() {
    let new = Cluster::empty("prod");
    for (options, expected) in [
        ("", "has no cluster.json"),
        ("--workers w1 --brokers k:1", "has no cluster.json"),
        ("--nodes n1 --brokers k:1", "has no cluster.json"),
        ("--nodes n1 --workers w1", "has no cluster.json"),
        (
            "--nodes n4 --workers w1 --brokers k:1 --remove n3",
            "has no cluster.json",
        ),
        ("--nodes n1,n2 --workers w1 --brokers k:1", "2 nodes (n1, n2)"),
        ("--nodes n1,n2,N1. --workers w1 --brokers k:1", "`n1` twice"),
        ("--nodes n1 --workers ::1,[0::1] --brokers k:1", "`::1` twice"),
        ("--ports 1,2,3", "four different ports"),
        ("--ports 1,2,3,1", "four different ports"),
        ("--ports 0,1,2,3", "four different ports"),
    ] {
        new.refuses(options, expected);
    }
    Cluster::empty("my cluster").refuses(THREE_NODES, "cannot name a cluster");

    let existing = Cluster::new(THREE_NODES);
    existing.refuses("--nodes n1,n2,typo", "4 nodes (n1, n2, n3, typo)");
    existing.refuses("--remove w1,w2", "no workers");
    existing.refuses("--ports 8083,7083,7085,8084", "which are 8083,7083,7084,8084");
    existing.init("--ports 8083,7083,7084,8084").unwrap();
    existing.refuses("--remove n9", "not a host or an alias");
}

#[test]
fn text_that_is_not_a_host_is_refused() {
    let too_long = "a".repeat(64);
    let texts = [
        "",
        ".",
        "..",
        "../a",
        "a/b",
        "a..b",
        "-a",
        "a b",
        "a\nb=c",
        "a=b",
        "a#b",
        "a\\",
        "a'b",
        "$(a)",
        "${a}",
        "*.a",
        "a:1",
        "me@a",
        "[a]",
        "bücher",
        "10.0.0.256",
        "10.1",
        "0.0.0.0",
        "::",
        "ff02::1",
        "fe80::1%eth0",
        &too_long,
    ];
    for text in texts {
        assert!(text.parse::<Host>().is_err(), "{text}");
        assert!(address::broker(&format!("{text}:9092")).is_err(), "{text}");
    }
    for text in [
        "kafka",
        "kafka:0",
        "kafka:65536",
        "fd00::1:9092",
        "SSL://kafka:9093",
    ] {
        assert!(address::broker(text).is_err(), "{text}");
    }
}

#[test]
fn printed_commands_pass_paths_and_addresses_through_a_shell_unchanged() {
    let cluster = Cluster::empty("it's $(echo a) \"b\" *\\/prod");
    let printed = cluster
        .init("--nodes ::1 --workers w1 --brokers kafka:9092")
        .unwrap();
    let (_, commands) = printed.split_once("connect:\n").unwrap();

    let script = format!("kcctl() {{ printf '%s\\n' \"$@\"; }}\n{commands}");
    let output = Command::new("sh").args(["-ec", &script]).output().unwrap();

    let folder = cluster.folder.display();
    let expected = format!(
        "config\nset-context\nprod\n--ca-cert\n{folder}/ca.pem\n--client-cert\n{folder}/user-admin.pem\n\
         --cluster\nhttps://[::1]:8083\nconfig\nuse-context\nprod\n"
    );
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}
