//! A virtual network for tests. Each host is a network namespace, each zone is a bridge, and zones
//! are joined by an unlimited backbone. A host's link is shaped in both directions: egress on its
//! own interface, ingress on its bridge port. A link is cut by giving the sender a wrong MAC
//! address for the receiver, so packets are silently lost in that direction only.
//!
//! Invariant: the machine's own network is never touched, and everything is removed when the
//! [`NetworkLab`] is dropped. The next run removes whatever a killed run left behind.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;

/// Where `ip netns` keeps namespaces (ip-netns(8)).
const NETNS_DIR: &str = "/run/netns";
/// The prefix of every namespace's name, followed by this process's ID and the lab's number.
const PREFIX: &str = "shoalswarm";
/// The hub's own address, outside the range of the hosts.
const HUB_ADDRESS: &str = "10.89.255.254/16";
/// A MAC address that no host has.
const UNUSED_MAC: &str = "02:00:00:00:00:01";
/// How long a packet may be queued on a link, like in a switch's buffer.
const QUEUE_MS: u64 = 20;
/// The smallest burst size of a link, in bytes. The kernel passes packets in batches of up to 64 KiB.
const BURST_BYTES_MIN: u64 = 66 * 1024;
/// The range of the GSO size limit, in bytes. A full link drops a whole GSO packet, whereas a switch
/// drops one wire packet. A smaller limit costs more CPU.
const GSO_BYTES_MIN: u64 = 6_000;
const GSO_BYTES_MAX: u64 = 64 * 1024;

/// How many labs this process has created.
static LABS_CREATED: AtomicU32 = AtomicU32::new(0);

/// A host: one network namespace with one address.
#[derive(Clone, Debug)]
pub struct LabHost {
    /// The host's name.
    pub name: String,
    /// The host's zone; `None` if it is on the backbone.
    pub zone: Option<u16>,
    /// The name of the host's network namespace.
    pub namespace: String,
    /// The host's IP address.
    pub address: Ipv4Addr,
}

impl LabHost {
    /// The command prefix that runs a program on this host.
    pub fn command_prefix(&self) -> [String; 4] {
        ["ip", "netns", "exec", &self.namespace].map(str::to_owned)
    }
}

/// Hosts and links, removed on drop.
#[derive(Debug)]
pub struct NetworkLab {
    /// In the order given to [`Self::new`].
    pub hosts: Vec<LabHost>,
    /// The namespace with the bridges.
    hub: String,
    zones: u16,
}

impl NetworkLab {
    /// Creates hosts from names and zones. Their links are limited to `rate_bits_per_s` if it is
    /// given.
    ///
    /// # Errors
    /// When not run as root, or when iproute2 is missing or fails.
    pub fn new(
        hosts: impl IntoIterator<Item = (String, Option<u16>)>,
        zones: u16,
        rate_bits_per_s: Option<u64>,
    ) -> Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "shaping and cutting links needs network namespaces, which need root; run as root"
        );
        remove_orphans();
        let number = LABS_CREATED.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{PREFIX}{}-{number}", std::process::id());
        let host = |(at, (name, zone)): (usize, (String, _))| LabHost {
            namespace: format!("{prefix}-{name}"),
            address: address(at),
            name,
            zone,
        };
        let hosts = hosts.into_iter().enumerate().map(host).collect();
        let lab = Self { hosts, hub: format!("{prefix}-hub"), zones };
        let hub = &lab.hub;
        ip(&format!("netns add {hub}"))?;
        create_bridge(hub, "backbone")?;
        for zone in 0..zones {
            create_bridge(hub, &format!("zone{zone}"))?;
            ip(&format!("-n {hub} link add out{zone} type veth peer name in{zone}"))?;
            ip(&format!("-n {hub} link set out{zone} master zone{zone} up"))?;
            ip(&format!("-n {hub} link set in{zone} master backbone up"))?;
        }
        for (at, host) in lab.hosts.iter().enumerate() {
            connect(hub, host, &format!("port{at}"), rate_bits_per_s)?;
        }
        Ok(lab)
    }

    /// Gives the hub an address, so that a process in the hub's namespace and all hosts can reach
    /// each other. Returns the namespace.
    ///
    /// # Errors
    /// When iproute2 fails.
    pub fn join_hub(&self) -> Result<String> {
        let hub = &self.hub;
        ip(&format!("-n {hub} link set lo up"))?;
        ip(&format!("-n {hub} address add {HUB_ADDRESS} dev backbone"))?;
        Ok(hub.clone())
    }

    /// The arguments of `ip` that cut or restore the link from `from` to `to`; `None` if either
    /// host does not exist.
    pub fn link_args(&self, from: &str, to: &str, cut: bool) -> Option<Vec<String>> {
        let namespace = &self.host(from).ok()?.namespace;
        let address = self.host(to).ok()?.address;
        let what = if cut {
            format!("replace {address} lladdr {UNUSED_MAC} nud permanent dev eth0")
        } else {
            format!("delete {address} dev eth0")
        };
        let line = format!("-n {namespace} neighbour {what}");
        Some(line.split(' ').map(str::to_owned).collect())
    }

    /// The host called `name`.
    ///
    /// # Errors
    /// When there is no such host.
    pub fn host(&self, name: &str) -> Result<&LabHost> {
        let found = self.hosts.iter().find(|host| host.name == name);
        found.with_context(|| format!("there is no host for {name}"))
    }

    /// Total bytes sent and received so far by the hosts whose names start with `prefix`.
    pub fn host_traffic(&self, prefix: &str) -> (u64, u64) {
        let hosts = self.hosts.iter().enumerate().filter(|(_, host)| host.name.starts_with(prefix));
        let ports: Vec<String> = hosts.map(|(at, _)| format!("port{at}")).collect();
        let links = links(&self.hub);
        let ports = links.iter().filter(|link| ports.iter().any(|port| link["ifname"] == **port));
        // A bridge port transmits what its host receives.
        let carried = ports.map(|port| (bytes(port, "rx"), bytes(port, "tx")));
        carried.fold((0, 0), |(sent, received), (up, down)| (sent + up, received + down))
    }

    /// Bytes that have entered each zone so far, by zone number.
    pub fn zone_ingress(&self) -> Vec<u64> {
        let links = links(&self.hub);
        let port = |zone| links.iter().find(|link| link["ifname"] == format!("in{zone}"));
        (0..self.zones).map(|zone| port(zone).map_or(0, |port| bytes(port, "tx"))).collect()
    }
}

impl Drop for NetworkLab {
    fn drop(&mut self) {
        let hosts = self.hosts.iter().map(|host| &host.namespace);
        for namespace in hosts.chain([&self.hub]) {
            // If setup failed halfway, some namespaces do not exist.
            drop(ip(&format!("netns delete {namespace}")));
        }
    }
}

/// Moves the calling thread into a namespace permanently. Threads and processes that it starts
/// afterwards inherit the namespace.
///
/// # Errors
/// When the namespace does not exist or cannot be entered.
pub fn enter(namespace: &str) -> io::Result<()> {
    let namespace = File::open(Path::new(NETNS_DIR).join(namespace))?;
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

/// Removes the namespaces of runs whose process has exited.
fn remove_orphans() {
    for entry in fs::read_dir(NETNS_DIR).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        let gone = pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists());
        if gone {
            drop(ip(&format!("netns delete {name}")));
        }
    }
}

fn address(at: usize) -> Ipv4Addr {
    let number = u16::try_from(at + 1).unwrap_or(u16::MAX);
    let [high, low] = number.to_be_bytes();
    Ipv4Addr::new(10, 89, high, low)
}

fn create_bridge(hub: &str, name: &str) -> Result<()> {
    ip(&format!("-n {hub} link add {name} type bridge"))?;
    ip(&format!("-n {hub} link set {name} up"))
}

/// Creates a host's namespace and connects it to its bridge through `port`.
fn connect(hub: &str, host: &LabHost, port: &str, rate_bits_per_s: Option<u64>) -> Result<()> {
    let LabHost { namespace, address, zone, .. } = host;
    let bridge = zone.map_or("backbone".to_owned(), |zone| format!("zone{zone}"));
    ip(&format!("netns add {namespace}"))?;
    ip(&format!("-n {hub} link add {port} type veth peer name eth0 netns {namespace}"))?;
    ip(&format!("-n {hub} link set {port} master {bridge} up"))?;
    ip(&format!("-n {namespace} address add {address}/16 dev eth0"))?;
    ip(&format!("-n {namespace} link set eth0 up"))?;
    ip(&format!("-n {namespace} link set lo up"))?;
    let Some(rate) = rate_bits_per_s else { return Ok(()) };
    let (gso_bytes_max, burst_bytes) = choose_gso_and_burst_bytes(rate);
    for (namespace, interface) in [(namespace.as_str(), "eth0"), (hub, port)] {
        ip(&format!("-n {namespace} link set dev {interface} gso_max_size {gso_bytes_max}"))?;
        let filter = format!("tbf rate {rate}bit burst {burst_bytes} latency {QUEUE_MS}ms");
        call("tc", &format!("-n {namespace} qdisc add dev {interface} root {filter}"))?;
    }
    Ok(())
}

/// PURE. A link's GSO size limit and burst size: the bytes that the link carries in 0.25 ms and in 1
/// ms, clamped to their limits. Sizes that suit a slow link would make a fast link CPU-bound.
fn choose_gso_and_burst_bytes(rate_bits_per_s: u64) -> (u64, u64) {
    let bytes_per_ms = rate_bits_per_s / 8_000;
    ((bytes_per_ms / 4).clamp(GSO_BYTES_MIN, GSO_BYTES_MAX), bytes_per_ms.max(BURST_BYTES_MIN))
}

/// The bytes that a port has carried in one direction, `rx` or `tx`.
fn bytes(port: &Value, direction: &str) -> u64 {
    port["stats64"][direction]["bytes"].as_u64().unwrap_or_default()
}

/// The hub's ports, as `ip` shows them.
fn links(hub: &str) -> Vec<Value> {
    let shown = call("ip", &format!("-n {hub} -s -j link show"));
    shown.ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

fn ip(arguments: &str) -> Result<()> {
    call("ip", arguments).map(drop)
}

/// The remedy when iproute2 is missing.
const INSTALL: &str = "install iproute2 (Debian: apt-get install iproute2)";

fn call(program: &'static str, arguments: &str) -> Result<String> {
    let output = Command::new(program).args(arguments.split(' ')).output();
    let done = output.with_context(|| format!("{program}: {INSTALL}"))?;
    let stderr = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{program} {arguments}: {stderr}");
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fast_links_get_larger_packets_and_bursts() {
        assert_eq!(choose_gso_and_burst_bytes(100_000_000), (GSO_BYTES_MIN, BURST_BYTES_MIN));
        assert_eq!(choose_gso_and_burst_bytes(1_000_000_000), (31_250, 125_000));
        assert_eq!(choose_gso_and_burst_bytes(100_000_000_000), (GSO_BYTES_MAX, 12_500_000));
    }

    #[test]
    fn host_addresses_are_distinct_and_in_one_network() {
        assert_eq!(address(0), Ipv4Addr::new(10, 89, 0, 1));
        assert_eq!(address(255), Ipv4Addr::new(10, 89, 1, 0));
    }
}
