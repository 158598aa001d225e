//! Simulated hosts: one network namespace each, connected by a user-space switch.
//!
//! Needs `ip`, `/dev/net/tun` and permission to create namespaces. The test process has its own
//! switch port, so clients can be partitioned too.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use super::seed::Seed;
use super::switch::{Link, Switch, Traffic, mac};
use super::sys;

/// Addresses per network: an eighth of the process's subnet.
const ADDRESSES: u8 = 32;

/// Networks that one process can have at a time.
const NETWORKS_MAX: u8 = 8;

/// Bitmap of the network numbers in use. The number is part of names and addresses.
static TAKEN: Mutex<u8> = Mutex::new(0);

/// Some hosts and their switch.
#[derive(Debug)]
pub(crate) struct Network {
    /// Prefix of all names created here. Interface names are limited to 15 characters.
    prefix: String,
    /// The first three octets of every address.
    subnet: [u8; 3],
    number: u8,
    hosts: u8,
    switch: Option<Switch>,
}

impl Network {
    /// Creates `hosts` hosts on a switch, numbered from 0.
    ///
    /// # Errors
    ///
    /// Returns the reason if this machine cannot create them.
    pub(crate) fn create(hosts: u8) -> Result<Self, String> {
        let number = take_number()?;
        let process = std::process::id();
        // Derive the subnet from the PID so that concurrent test processes do not collide.
        let [.., high, low] = process.to_be_bytes();
        let subnet = [10, 64 + high % 128, low];
        let prefix = format!("q{process}x{number}");
        let mut network = Self { prefix, subnet, number, hosts, switch: None };
        let cards = (0..=hosts).map(|port| network.plug_in(port)).collect::<Result<_, _>>()?;
        network.switch = Some(Switch::start(cards, Seed::new(u64::from(process))));
        Ok(network)
    }

    /// Creates a host with its interface, or the test's own interface.
    fn plug_in(&self, port: u8) -> Result<std::fs::File, String> {
        let name = self.card(port);
        let card = sys::create_tap(&name).map_err(|error| format!("/dev/net/tun: {error}"))?;
        ip(&format!("link set {name} address {}", mac(usize::from(port))))?;
        if port == self.tester() {
            ip(&format!("addr add {}/27 dev {name}", self.address(port)))?;
            ip(&format!("link set {name} up"))?;
            return Ok(card);
        }
        let namespace = self.namespace(port);
        ip(&format!("netns add {namespace}"))?;
        ip(&format!("link set {name} netns {namespace} name eth0"))?;
        ip(&format!("-n {namespace} addr add {}/27 dev eth0", self.address(port)))?;
        ip(&format!("-n {namespace} link set eth0 up"))?;
        ip(&format!("-n {namespace} link set lo up"))?;
        Ok(card)
    }

    fn card(&self, port: u8) -> String {
        format!("{}p{port}", self.prefix)
    }

    /// The network namespace of a host.
    pub(crate) fn namespace(&self, host: u8) -> String {
        format!("{}n{host}", self.prefix)
    }

    /// The address of a host, which the test process can also reach.
    pub(crate) fn address(&self, host: u8) -> Ipv4Addr {
        let [first, second, third] = self.subnet;
        Ipv4Addr::new(first, second, third, self.number * ADDRESSES + host + 1)
    }

    /// The host number of the test process.
    pub(crate) fn tester(&self) -> u8 {
        self.hosts
    }

    /// Partitions two hosts from each other in both directions.
    pub(crate) fn cut(&self, one: u8, other: u8) {
        self.set(one, other, Link::CUT);
        self.set(other, one, Link::CUT);
    }

    /// Restores the link between two hosts.
    pub(crate) fn heal(&self, one: u8, other: u8) {
        self.set(one, other, Link::default());
        self.set(other, one, Link::default());
    }

    /// Sets the faults of the link in one direction.
    pub(crate) fn set(&self, from: u8, to: u8, link: Link) {
        self.switch().set(usize::from(from), usize::from(to), link);
    }

    /// The frame counters.
    pub(crate) fn traffic(&self) -> Traffic {
        self.switch().traffic()
    }

    fn switch(&self) -> &Switch {
        self.switch.as_ref().expect("the switch starts with the network")
    }
}

/// The processes in a network namespace.
pub(crate) fn processes_in(namespace: &str) -> Vec<u32> {
    let listed = Command::new("ip").args(["netns", "pids", namespace]).output();
    let text = listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    text.iter().flat_map(|text| text.lines()).filter_map(|pid| pid.parse().ok()).collect()
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in 0..self.hosts {
            // Delete the interface first, which wakes its reader.
            drop(ip(&format!("-n {} link del eth0", self.namespace(host))));
            drop(ip(&format!("netns del {}", self.namespace(host))));
        }
        drop(ip(&format!("link del {}", self.card(self.tester()))));
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) &= !(1 << self.number);
    }
}

fn take_number() -> Result<u8, String> {
    let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
    let free = (0..NETWORKS_MAX).find(|number| *taken & (1 << number) == 0);
    let number =
        free.ok_or_else(|| format!("a process can have at most {NETWORKS_MAX} networks"))?;
    *taken |= 1 << number;
    Ok(number)
}

fn ip(words: &str) -> Result<(), String> {
    let output = Command::new("ip").args(words.split(' ')).output();
    let output = output.map_err(|error| format!("ip (Debian: iproute2): {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("ip {words}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::{TcpListener, UdpSocket};
    use std::process::{Child, Stdio};
    use std::time::{Duration, Instant};

    use super::super::{SOON, skip, skipped, until};
    use super::*;

    /// A process on a host that sends data when it reads a line from stdin.
    #[derive(Debug)]
    struct Echo(Child);

    impl Drop for Echo {
        fn drop(&mut self) {
            drop(self.0.kill());
            drop(self.0.wait());
        }
    }

    /// How long to wait for something that must not arrive.
    const SILENCE: Duration = Duration::from_secs(1);

    fn reached(network: &Network, from: u8, to: u8) -> bool {
        answers_within(SOON, network, from, to)
    }

    fn is_cut(network: &Network, from: u8, to: u8) -> bool {
        !answers_within(SILENCE, network, from, to)
    }

    /// Whether `to` answers `from`. Nothing listens there, so a refused connection counts.
    fn answers_within(limit: Duration, network: &Network, from: u8, to: u8) -> bool {
        let (seconds, address) = (limit.as_secs(), network.address(to));
        let connect = format!("timeout {seconds} bash -c 'exec 3<>/dev/tcp/{address}/9'");
        let namespace = network.namespace(from);
        let output = Command::new("ip")
            .args(["netns", "exec", &namespace, "bash", "-c", &connect])
            .output()
            .expect("ip runs");
        output.status.code() != Some(124)
    }

    /// Sends `count` datagrams from the first host to the test. Waits for `expected` of them, and
    /// then for silence. Returns how many arrived, and the latency of the first.
    fn datagrams(network: &Network, count: usize, expected: usize) -> (usize, Duration) {
        let here = network.address(network.tester());
        // Use a new port each time: a process that another test is just spawning may briefly hold
        // the previous one.
        let socket = UdpSocket::bind((here, 0)).expect("the test has an address there");
        let port = socket.local_addr().expect("the socket is bound").port();
        // Bash connects the socket first, which sends no packet.
        let send = format!(
            "exec 3>/dev/udp/{here}/{port}; echo ready; read -r; \
             for ((n = 0; n < {count}; n++)); do printf '%s' \"$n\" >&3; done; read -r"
        );
        let mut echo = Echo(
            Command::new("ip")
                .args(["netns", "exec", &network.namespace(0), "bash", "-c", &send])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("ip runs"),
        );
        let mut line = String::new();
        let stdout = echo.0.stdout.take().expect("the stream is piped");
        BufReader::new(stdout).read_line(&mut line).expect("the sender reports that it is ready");
        let began = Instant::now();
        let stdin = echo.0.stdin.as_mut().expect("the stream is piped");
        std::io::Write::write_all(stdin, b"\n").expect("the sender reads stdin");
        let (mut received, mut first, mut buffer) = (0, Duration::MAX, [0; 16]);
        loop {
            let limit = if received < expected { SOON } else { SILENCE };
            socket.set_read_timeout(Some(limit)).expect("the timeout is not zero");
            if socket.recv(&mut buffer).is_err() {
                return (received, first);
            }
            first = first.min(began.elapsed());
            received += 1;
        }
    }

    fn create(hosts: u8) -> Option<Network> {
        Network::create(hosts).map_err(|reason| skip(&reason)).ok()
    }

    #[test]
    fn partition_drops_silently_and_heals() {
        let Some(network) = create(3) else { return skipped() };
        assert!(reached(&network, 0, 1) && reached(&network, 1, 0) && reached(&network, 0, 2));
        network.cut(0, 1);
        assert!(is_cut(&network, 0, 1) && is_cut(&network, 1, 0));
        assert!(reached(&network, 0, 2) && reached(&network, 2, 1));
        network.heal(0, 1);
        assert!(reached(&network, 0, 1) && reached(&network, 1, 0));
    }

    #[test]
    fn link_fault_affects_one_direction_only() {
        let Some(network) = create(1) else { return skipped() };
        let tester = network.tester();
        // Fill the ARP caches, so that only datagrams are sent from here on.
        until(SOON, "the first datagram arrives", || {
            (datagrams(&network, 1, 0).0 == 1).then_some(())
        });
        network.set(tester, 0, Link::CUT);
        assert_eq!(datagrams(&network, 10, 10).0, 10, "only the reverse direction is cut");
        network.set(0, tester, Link::CUT);
        assert_eq!(datagrams(&network, 10, 0).0, 0);
        network.heal(0, tester);
        assert_eq!(datagrams(&network, 10, 10).0, 10);
    }

    #[test]
    fn link_delays_drops_and_duplicates_frames() {
        let Some(network) = create(1) else { return skipped() };
        let tester = network.tester();
        until(SOON, "the first datagram arrives", || {
            (datagrams(&network, 1, 0).0 == 1).then_some(())
        });
        let delay = Duration::from_millis(150);
        network.set(0, tester, Link { delay, jitter: delay / 3, ..Link::default() });
        // Load can only add latency, so one timely round proves the upper bound.
        until(SOON, "a datagram is delayed by no more than the link's setting", || {
            let (received, first) = datagrams(&network, 10, 10);
            assert_eq!(received, 10);
            assert!(first >= delay, "{first:?}");
            (first < 4 * delay).then_some(())
        });
        network.set(0, tester, Link { duplicated: 500, ..Link::default() });
        let (received, _) = datagrams(&network, 100, 120);
        assert!((120..180).contains(&received), "{received} of 100 arrived with 50% duplication");
        network.set(0, tester, Link { lost: 500, ..Link::default() });
        let (received, _) = datagrams(&network, 100, 20);
        assert!((20..80).contains(&received), "{received} of 100 arrived with 50% loss");
        let traffic = network.traffic();
        assert!(traffic.delayed >= 10 && traffic.duplicated >= 20 && traffic.dropped >= 20);
    }

    #[test]
    fn link_resets_connections() {
        let Some(network) = create(1) else { return skipped() };
        let here = network.address(network.tester());
        let listener = TcpListener::bind((here, 0)).expect("the test has an address there");
        let port = listener.local_addr().expect("the socket is bound").port();
        let script =
            format!("exec 3<>/dev/tcp/{here}/{port}; echo one >&3; read -r; echo two >&3; read -r");
        let mut echo = Echo(
            Command::new("ip")
                .args(["netns", "exec", &network.namespace(0), "bash", "-c", &script])
                .stdin(Stdio::piped())
                .spawn()
                .expect("ip runs"),
        );
        let (connection, _) = listener.accept().expect("the sender connects");
        let mut lines = BufReader::new(connection).lines();
        assert_eq!(lines.next().and_then(Result::ok).as_deref(), Some("one"));
        network.set(0, network.tester(), Link { reset: 1_000, ..Link::default() });
        let stdin = echo.0.stdin.as_mut().expect("the stream is piped");
        std::io::Write::write_all(stdin, b"\n").expect("the sender reads stdin");
        let ended = lines.next().expect("the read returns").expect_err("the connection is reset");
        assert_eq!(ended.kind(), std::io::ErrorKind::ConnectionReset);
        assert!(network.traffic().reset >= 1);
    }
}
