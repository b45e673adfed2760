//! Gives every process its own network namespace, all attached to one bridge that this process can reach too. Packets
//! are dropped silently on arrival (nftables), as by a broken switch, and rate-limited on departure (tc). netem, which
//! delays packets, is not used because not every kernel has it.
//!
//! The run's /24 has two halves. The processes reach each other in the lower one, where a node's address can change.
//! This process reaches the nodes' APIs in the upper one, at fixed addresses.
//!
//! Names include the ID of this process, so that the leftovers of a killed run can be found and removed.

mod connection;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Mutex;

use self::connection::Connection;
use crate::plan::{Machine, NODES, machines};
use crate::shell::{self, ShellError};

const PREFIX: &str = "towpath";
const BRIDGE: &str = "tpb";
/// The host part of this process's address.
const OWN: usize = 1;
/// The first host part of the upper half.
const API_HALF: usize = 128;
/// The number of addresses that each node takes in turn.
const NODE_ADDRESSES: usize = 30;
/// The candidates for the third byte of the subnet.
const SUBNETS: Range<u32> = 0..250;
/// The nftables rules in each namespace: blocked senders, silent connections, and a chain for random packet loss.
const RULES: &str = "table inet faults {
    set unheard { type ipv4_addr; }
    set silent { type ipv4_addr . inet_service . ipv4_addr . inet_service; }
    chain loss { }
    chain arriving {
        type filter hook input priority 0
        iifname lo accept
        ip saddr @unheard drop
        ip saddr . tcp sport . ip daddr . tcp dport @silent drop
        jump loss
    }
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
    /// How often each node has changed its address.
    moves: [AtomicUsize; NODES],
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
            moves: Default::default(),
            impairment: Mutex::default(),
        };
        let bridge = network.bridge();
        shell::run("ip", &["link", "add", &bridge, "type", "bridge"]).await?;
        for host in [OWN, API_HALF + OWN] {
            let own = format!("{}/25", network.address_of(host));
            shell::run("ip", &["addr", "add", &own, "dev", &bridge]).await?;
        }
        shell::run("ip", &["link", "set", &bridge, "up"]).await?;
        for machine in machines() {
            network.add(machine).await?;
        }
        Ok(network)
    }

    async fn add(&self, machine: Machine) -> Result<(), ShellError> {
        let namespace = self.namespace(machine);
        let outside = outside_of(self.owner, machine);
        shell::run("ip", &["netns", "add", &namespace]).await?;
        let pair = [
            "link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
        ];
        shell::run("ip", &pair).await?;
        shell::run("ip", &["link", "set", &outside, "master", &self.bridge(), "up"]).await?;

        self.change_address(machine, "add", self.address(machine)).await?;
        if let Machine::Node(node) = machine {
            self.change_address(machine, "add", self.api_address(node))
                .await?;
        }

        for device in ["lo", "eth0"] {
            shell::run("ip", &["-n", &namespace, "link", "set", device, "up"]).await?;
        }
        self.rule(machine, RULES).await
    }

    /// The address at which the other processes reach this one now.
    pub fn address(&self, machine: Machine) -> Ipv4Addr {
        let moves = match machine {
            Machine::Node(node) => self.moves[node].load(Ordering::Relaxed),
            Machine::Worker(_) | Machine::Broker => 0,
        };
        self.address_of(host_parts(machine).start + moves % NODE_ADDRESSES)
    }

    /// The address at which this process reaches a node.
    pub fn api_address(&self, node: usize) -> Ipv4Addr {
        self.address_of(API_HALF + host_parts(Machine::Node(node)).start)
    }

    /// The address at which the other processes reach this process.
    pub fn own_address(&self) -> Ipv4Addr {
        self.address_of(OWN)
    }

    fn address_of(&self, host: usize) -> Ipv4Addr {
        let subnet = u8::try_from(self.subnet).expect("the candidates are bytes");
        Ipv4Addr::new(
            10,
            213,
            subnet,
            u8::try_from(host).expect("there are few machines"),
        )
    }

    /// Every address that the machine can have.
    fn addresses(&self, machine: Machine) -> impl Iterator<Item = Ipv4Addr> {
        host_parts(machine).map(|host| self.address_of(host))
    }

    /// The command that adds a machine to the blocked senders, or deletes it from them.
    fn unheard(&self, verb: &str, machine: Machine) -> String {
        let addresses: Vec<String> = self
            .addresses(machine)
            .map(|address| address.to_string())
            .collect();
        format!(
            "{verb} element inet faults unheard {{ {} }}",
            addresses.join(", ")
        )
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
        let element = self.unheard("add", from);
        self.begin(Impairment::Cut { from, to }, self.rule(to, &element))
            .await
    }

    pub async fn join(&self, from: Machine, to: Machine) -> Result<(), ShellError> {
        let element = self.unheard("delete", from);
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

    /// Makes a node unreachable at its address. Packets that are sent there get no response.
    pub async fn remove_address(&self, node: usize) -> Result<(), ShellError> {
        let machine = Machine::Node(node);
        self.change_address(machine, "del", self.address(machine)).await
    }

    /// Gives a node its next address, and returns it.
    pub async fn add_next_address(&self, node: usize) -> Result<Ipv4Addr, ShellError> {
        let machine = Machine::Node(node);
        self.moves[node].fetch_add(1, Ordering::Relaxed);
        let address = self.address(machine);
        self.change_address(machine, "add", address).await?;
        Ok(address)
    }

    /// Drops all further packets of the connections between `machine` and the nodes and workers. Returns their number.
    pub async fn silence(&self, machine: Machine) -> Result<usize, ShellError> {
        let ours = || machines().filter(|other| *other != Machine::Broker);
        let peers: Vec<Ipv4Addr> = ours().flat_map(|other| self.addresses(other)).collect();
        let listed = self
            .run_in(machine, &["ss", "-Htn", "state", "established"])
            .await?;
        let mut connections: Vec<Connection> = listed.lines().filter_map(Connection::parse).collect();
        connections.retain(|connection| peers.contains(connection.peer.ip()));
        if connections.is_empty() {
            return Ok(0);
        }

        let elements: Vec<String> = connections.iter().flat_map(Connection::elements).collect();
        let rule = format!("add element inet faults silent {{ {} }}", elements.join(", "));
        for other in ours() {
            self.rule(other, &rule).await?;
        }
        Ok(connections.len())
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

    async fn change_address(
        &self,
        machine: Machine,
        verb: &str,
        address: Ipv4Addr,
    ) -> Result<(), ShellError> {
        let address = format!("{address}/25");
        let words = ["ip", "addr", verb, &address, "dev", "eth0"];
        self.run_in(machine, &words).await.map(drop)
    }

    async fn rule(&self, machine: Machine, rule: &str) -> Result<(), ShellError> {
        self.run_in(machine, &["nft", rule]).await.map(drop)
    }

    async fn run_in(&self, machine: Machine, command: &[&str]) -> Result<String, ShellError> {
        let enter = self.enter(machine);
        let mut words: Vec<&str> = enter.iter().map(String::as_str).collect();
        words.extend(command);
        shell::run(words[0], &words[1..]).await
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        remove(self.owner);
    }
}

fn host_parts(machine: Machine) -> Range<usize> {
    let (first, count) = match machine {
        Machine::Broker => (11, 1),
        Machine::Worker(index) => (21 + index, 1),
        Machine::Node(index) => (31 + index * NODE_ADDRESSES, NODE_ADDRESSES),
    };
    first..first + count
}

/// The name of the bridge-side end of the veth link of `machine`.
fn outside_of(owner: u32, machine: Machine) -> String {
    format!("tp{owner}x{}", host_parts(machine).start)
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
