//! Gives every process its own network namespace, all attached to one bridge that this process can reach too. Packets
//! are dropped silently on arrival (nftables), as by a broken switch, and rate-limited on departure (tc). netem, which
//! delays packets, is not used because not every kernel has it.
//!
//! Names include the ID of this process, so that the leftovers of a killed run can be found and removed.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use tokio::sync::Mutex;

use crate::plan::{Machine, machines};
use crate::shell::{self, ShellError};

const PREFIX: &str = "towpath";
const BRIDGE: &str = "tpb";
/// The host part of this process's address.
const OWN: usize = 1;
/// The candidates for the third byte of the subnet.
const SUBNETS: std::ops::Range<u32> = 0..250;
/// The nftables rules in each namespace: a set of blocked senders, and a chain for random packet loss.
const RULES: &str = "table inet faults {
    set unheard { type ipv4_addr; }
    chain loss { }
    chain arriving { type filter hook input priority 0; iifname lo accept; ip saddr @unheard drop; jump loss; }
}";

/// A network impairment. A fault that ends late may overlap with the next fault of the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impairment {
    Cut { from: Machine, to: Machine },
    Lossy(Machine),
    Slow(Machine),
}

/// The network of a run. Dropping it removes all namespaces and links.
#[derive(Debug)]
pub struct Network {
    owner: u32,
    subnet: u32,
    /// The number of active faults per impairment. Locked during each change, so that the counts match the actual
    /// rules.
    impairment: Mutex<BTreeMap<Impairment, usize>>,
}

impl Network {
    /// # Errors
    /// If namespaces or links cannot be created, which requires root.
    pub async fn create() -> Result<Self, ShellError> {
        sweep().await?;
        let owner = std::process::id();
        let network = Self {
            owner,
            subnet: free_subnet(owner).await?,
            impairment: Mutex::default(),
        };
        let bridge = network.bridge();
        shell::run("ip", &["link", "add", &bridge, "type", "bridge"]).await?;
        let own = format!("{}/24", network.address_of(OWN));
        shell::run("ip", &["addr", "add", &own, "dev", &bridge]).await?;
        shell::run("ip", &["link", "set", &bridge, "up"]).await?;
        for machine in machines() {
            network.add(machine).await?;
        }
        Ok(network)
    }

    async fn add(&self, machine: Machine) -> Result<(), ShellError> {
        let namespace = self.namespace(machine);
        let outside = outside_of(self.owner, machine);
        let address = format!("{}/24", self.address(machine));
        shell::run("ip", &["netns", "add", &namespace]).await?;
        let pair = [
            "link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
        ];
        shell::run("ip", &pair).await?;
        shell::run("ip", &["link", "set", &outside, "master", &self.bridge(), "up"]).await?;
        shell::run("ip", &["-n", &namespace, "addr", "add", &address, "dev", "eth0"]).await?;
        for device in ["lo", "eth0"] {
            shell::run("ip", &["-n", &namespace, "link", "set", device, "up"]).await?;
        }
        self.rule(machine, RULES).await
    }

    pub fn address(&self, machine: Machine) -> String {
        self.address_of(host_part(machine))
    }

    fn address_of(&self, host: usize) -> String {
        format!("10.213.{}.{host}", self.subnet)
    }

    fn namespace(&self, machine: Machine) -> String {
        format!("{PREFIX}-{}-{machine}", self.owner)
    }

    fn bridge(&self) -> String {
        format!("{BRIDGE}{}", self.owner)
    }

    /// The command prefix that runs a program in the namespace of `machine`.
    pub fn enter(&self, machine: Machine) -> Vec<String> {
        let namespace = format!("--net=/run/netns/{}", self.namespace(machine));
        vec!["nsenter".to_owned(), namespace, "--".to_owned()]
    }

    /// Drops all packets from `from` to `to`.
    ///
    /// # Errors
    /// If a command fails. The same applies to the methods below.
    pub async fn cut(&self, from: Machine, to: Machine) -> Result<(), ShellError> {
        let element = format!("add element inet faults unheard {{ {} }}", self.address(from));
        self.begin(Impairment::Cut { from, to }, self.rule(to, &element))
            .await
    }

    pub async fn join(&self, from: Machine, to: Machine) -> Result<(), ShellError> {
        let element = format!("delete element inet faults unheard {{ {} }}", self.address(from));
        self.end(Impairment::Cut { from, to }, self.rule(to, &element))
            .await
    }

    pub async fn lose(&self, machine: Machine, percent: u32) -> Result<(), ShellError> {
        let rule = format!("add rule inet faults loss numgen random mod 100 < {percent} drop");
        self.begin(Impairment::Lossy(machine), self.rule(machine, &rule))
            .await
    }

    pub(crate) async fn lose_nothing(&self, machine: Machine) -> Result<(), ShellError> {
        self.end(
            Impairment::Lossy(machine),
            self.rule(machine, "flush chain inet faults loss"),
        )
        .await
    }

    pub async fn slow(&self, machine: Machine, kbit: u32) -> Result<(), ShellError> {
        let rate = format!("{kbit}kbit");
        let bucket = ["tbf", "rate", &rate, "burst", "3000", "latency", "500ms"];
        self.begin(Impairment::Slow(machine), self.queue(machine, "add", &bucket))
            .await
    }

    pub(crate) async fn full_speed(&self, machine: Machine) -> Result<(), ShellError> {
        self.end(Impairment::Slow(machine), self.queue(machine, "del", &[]))
            .await
    }

    /// Applies an impairment, unless another fault has already applied it.
    async fn begin(
        &self,
        impairment: Impairment,
        make: impl Future<Output = Result<(), ShellError>>,
    ) -> Result<(), ShellError> {
        let mut all = self.impairment.lock().await;
        let count = all.entry(impairment).or_default();
        *count += 1;
        if *count == 1 { make.await } else { Ok(()) }
    }

    /// Removes an impairment when the last fault that needs it ends.
    async fn end(
        &self,
        impairment: Impairment,
        repair: impl Future<Output = Result<(), ShellError>>,
    ) -> Result<(), ShellError> {
        let mut all = self.impairment.lock().await;
        let count = all.entry(impairment).or_default();
        *count = count.saturating_sub(1);
        if *count == 0 { repair.await } else { Ok(()) }
    }

    async fn queue(&self, machine: Machine, verb: &str, bucket: &[&str]) -> Result<(), ShellError> {
        let namespace = self.namespace(machine);
        let words = ["-n", &namespace, "qdisc", verb, "dev", "eth0", "root"];
        shell::run("tc", &[&words[..], bucket].concat()).await.map(drop)
    }

    async fn rule(&self, machine: Machine, rule: &str) -> Result<(), ShellError> {
        let enter = self.enter(machine);
        let words: Vec<&str> = enter.iter().map(String::as_str).chain(["nft", rule]).collect();
        shell::run(words[0], &words[1..]).await.map(drop)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        remove(self.owner);
    }
}

fn host_part(machine: Machine) -> usize {
    match machine {
        Machine::Node(index) => 11 + index,
        Machine::Worker(index) => 21 + index,
        Machine::Broker => 31,
    }
}

/// The name of the bridge-side end of the veth link of `machine`.
fn outside_of(owner: u32, machine: Machine) -> String {
    format!("tp{owner}x{}", host_part(machine))
}

/// Finds a subnet that no concurrent run is using.
async fn free_subnet(owner: u32) -> Result<u32, ShellError> {
    let taken = shell::run("ip", &["-o", "-4", "addr", "show"]).await?;
    let mut tried = SUBNETS.map(|step| (owner + step) % SUBNETS.end);
    let free = tried.find(|subnet| !taken.contains(&format!("10.213.{subnet}.")));
    Ok(free.unwrap_or(owner % SUBNETS.end))
}

/// Removes the leftovers of runs that were killed.
async fn sweep() -> Result<(), ShellError> {
    let names = shell::run("ip", &["netns", "list"]).await?;
    let owner = |line: &str| {
        let mut parts = line.split([' ', '-']);
        let is_ours = parts.next() == Some(PREFIX);
        is_ours.then(|| parts.next()?.parse::<u32>().ok())?
    };
    let mut owners: Vec<u32> = names.lines().filter_map(owner).collect();
    owners.dedup();
    for owner in owners {
        if !Path::new(&format!("/proc/{owner}")).exists() {
            remove(owner);
        }
    }
    Ok(())
}

/// Kills the processes in the namespaces of `owner` and removes the namespaces. A failed command means that there was
/// nothing to remove.
fn remove(owner: u32) {
    for machine in machines() {
        let namespace = format!("{PREFIX}-{owner}-{machine}");
        let pids = Command::new("ip").args(["netns", "pids", &namespace]).output();
        let pids = pids.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        for pid in pids.unwrap_or_default().lines() {
            Command::new("kill").args(["-KILL", pid]).output().ok();
        }
        // Delete the link first. Deleting the namespace would remove it too, but only after a delay, and this process's
        // next run reuses the names.
        for words in [
            ["link", "del", &outside_of(owner, machine)],
            ["netns", "del", &namespace],
        ] {
            Command::new("ip").args(words).output().ok();
        }
    }
    let bridge = format!("{BRIDGE}{owner}");
    Command::new("ip").args(["link", "del", &bridge]).output().ok();
}
