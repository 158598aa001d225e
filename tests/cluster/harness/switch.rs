//! A user-space Ethernet switch that can delay, drop, duplicate or throttle frames, separately in
//! each direction.
//!
//! Test machines rarely have `netem`. Random choices come from a seed, but which frame they hit
//! depends on the traffic, so a seed reproduces the conditions and not the exact faults.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::seed::Seed;

/// The largest frame at an MTU of 1500 bytes, with space for a VLAN tag.
const FRAME_BYTES_MAX: usize = 2048;

/// Maximum number of delayed frames. Further frames are dropped.
const FRAMES_QUEUED_MAX: usize = 20_000;

/// How far a throttled link may lag before it drops frames. Models the switch's buffer.
const BACKLOG_MAX: Duration = Duration::from_secs(2);

/// Prefix of every port's MAC address. The last byte is the port number.
const MAC: [u8; 5] = [0x02, 0x51, 0, 0, 0];

/// The `EtherType` of IPv4, which carries all TCP traffic here.
const IPV4: [u8; 2] = [0x08, 0x00];

/// The `EtherType` of IPv6, which is ignored.
const IPV6: [u8; 2] = [0x86, 0xdd];

/// The faults applied to frames in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    /// Drops every frame.
    pub(crate) cut: bool,
    /// Fixed delay of every frame.
    pub(crate) delay: Duration,
    /// Maximum random extra delay, which reorders frames.
    pub(crate) jitter: Duration,
    /// Frames dropped per thousand.
    pub(crate) lost: u32,
    /// Frames duplicated per thousand.
    pub(crate) duplicated: u32,
    /// TCP segments turned into resets per thousand.
    pub(crate) reset: u32,
    /// Bandwidth in bytes per second, or `None` for unlimited.
    pub(crate) rate: Option<u32>,
}

impl Link {
    /// A link that carries nothing.
    pub(crate) const CUT: Self = Self {
        cut: true,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        lost: 0,
        duplicated: 0,
        reset: 0,
        rate: None,
    };
}

/// Frame counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// Frames received, counted once per destination port.
    pub(crate) sent: usize,
    /// Dropped by a partition or by packet loss.
    pub(crate) dropped: usize,
    /// Delivered late.
    pub(crate) delayed: usize,
    /// Delivered twice.
    pub(crate) duplicated: usize,
    /// Turned into TCP resets.
    pub(crate) reset: usize,
}

/// A running switch. Its threads exit when all interfaces are gone.
#[derive(Debug)]
pub(crate) struct Switch {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    ports: Vec<File>,
    table: Mutex<Table>,
    /// Notified when a frame is delayed and on shutdown.
    queued: Condvar,
}

#[derive(Debug)]
struct Table {
    /// Indexed by source port, then destination port.
    links: Vec<Vec<Link>>,
    /// When each throttled link is next idle. Indexed like `links`.
    busy: Vec<Vec<Instant>>,
    rng: Seed,
    /// Soonest first.
    late: BinaryHeap<Reverse<DelayedFrame>>,
    traffic: Traffic,
    stopped: bool,
}

/// A delayed frame. `number` keeps frames with the same due time in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DelayedFrame {
    due: Instant,
    number: usize,
    to: usize,
    frame: Vec<u8>,
}

/// The MAC address of a port's interface.
pub(super) fn mac(port: usize) -> String {
    let [a, b, c, d, e] = MAC;
    format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{port:02x}")
}

impl Switch {
    /// Starts forwarding frames between `ports`, whose addresses must come from [`mac`].
    pub(super) fn start(ports: Vec<File>, rng: Seed) -> Self {
        let count = ports.len();
        let table = Table {
            links: vec![vec![Link::default(); count]; count],
            busy: vec![vec![Instant::now(); count]; count],
            rng,
            late: BinaryHeap::new(),
            traffic: Traffic::default(),
            stopped: false,
        };
        let (table, queued) = (Mutex::new(table), Condvar::new());
        let shared = Arc::new(Shared { ports, table, queued });
        for port in 0..count {
            let shared = Arc::clone(&shared);
            thread::spawn(move || shared.read(port));
        }
        let delivery = Arc::clone(&shared);
        thread::spawn(move || delivery.deliver());
        Self { shared }
    }

    /// Sets the faults of the link from one port to another.
    pub(super) fn set(&self, from: usize, to: usize, link: Link) {
        self.shared.table().links[from][to] = link;
    }

    pub(super) fn traffic(&self) -> Traffic {
        self.shared.table().traffic
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.shared.table().stopped = true;
        self.shared.queued.notify_all();
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forwards the frames from one port until its interface is gone.
    fn read(&self, port: usize) {
        let mut buffer = [0; FRAME_BYTES_MAX];
        while let Ok(length) = (&self.ports[port]).read(&mut buffer) {
            let frame = &mut buffer[..length];
            if length < 14 || frame[12..14] == IPV6 {
                continue;
            }
            let (now, later) = self.table().forward(port, frame);
            now.into_iter().for_each(|to| self.write(to, frame));
            if later {
                self.queued.notify_one();
            }
        }
    }

    fn write(&self, to: usize, frame: &[u8]) {
        // An interface that is down drops the frame.
        drop((&self.ports[to]).write_all(frame));
    }

    /// Delivers each delayed frame when it is due.
    fn deliver(&self) {
        let mut table = self.table();
        while !table.stopped {
            let now = Instant::now();
            let due = table.late.peek().map(|Reverse(late)| late.due);
            table = match due {
                Some(due) if due <= now => {
                    let Some(Reverse(late)) = table.late.pop() else { continue };
                    drop(table);
                    self.write(late.to, &late.frame);
                    self.table()
                }
                Some(due) => {
                    let waited = self.queued.wait_timeout(table, due - now);
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.queued.wait(table).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }
}

impl Table {
    /// Routes a frame. Returns the ports that get it now, and whether any copy was delayed.
    fn forward(&mut self, from: usize, frame: &mut [u8]) -> (Vec<usize>, bool) {
        let mut now = Vec::new();
        let mut later = false;
        for to in self.receivers(from, frame) {
            self.traffic.sent += 1;
            let link = self.links[from][to];
            if link.cut || self.hit(link.lost) {
                self.traffic.dropped += 1;
                continue;
            }
            if self.hit(link.reset) && reset(frame) {
                self.traffic.reset += 1;
            }
            let copies = if self.hit(link.duplicated) { 2 } else { 1 };
            self.traffic.duplicated += copies - 1;
            for _ in 0..copies {
                match self.due(from, to, frame.len()) {
                    Ok(None) => now.push(to),
                    Ok(Some(due)) if self.late.len() < FRAMES_QUEUED_MAX => {
                        self.traffic.delayed += 1;
                        let number = self.traffic.delayed;
                        self.late.push(Reverse(DelayedFrame {
                            due,
                            number,
                            to,
                            frame: frame.to_vec(),
                        }));
                        later = true;
                    }
                    Ok(Some(_)) | Err(Full) => self.traffic.dropped += 1,
                }
            }
        }
        (now, later)
    }

    /// The destination port of a frame, or all other ports for a broadcast.
    fn receivers(&self, from: usize, frame: &[u8]) -> Vec<usize> {
        let ports = 0..self.links.len();
        let to = usize::from(frame[5]);
        if frame[..5] == MAC && ports.contains(&to) {
            vec![to]
        } else {
            ports.filter(|&port| port != from).collect()
        }
    }

    /// When a frame should be delivered, or `None` for immediately.
    fn due(&mut self, from: usize, to: usize, bytes: usize) -> Result<Option<Instant>, Full> {
        let link = self.links[from][to];
        if link.delay.is_zero() && link.jitter.is_zero() && link.rate.is_none() {
            return Ok(None);
        }
        let now = Instant::now();
        let mut sent = now;
        if let Some(rate) = link.rate {
            let busy = &mut self.busy[from][to];
            let takes = Duration::from_secs(bytes as u64) / rate.max(1);
            sent = (*busy).max(now) + takes;
            if sent > now + BACKLOG_MAX {
                return Err(Full);
            }
            *busy = sent;
        }
        let jitter_us = usize::try_from(link.jitter.as_micros()).unwrap_or(usize::MAX);
        let jitter = Duration::from_micros(self.rng.below(jitter_us.saturating_add(1)) as u64);
        Ok(Some(sent + link.delay + jitter))
    }

    fn hit(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.rng.below(1_000) < per_mille as usize
    }
}

/// Sets the RST flag on a TCP segment. Returns `false` if the frame is not TCP, or is a SYN or RST.
fn reset(frame: &mut [u8]) -> bool {
    const TCP: u8 = 6;
    const SYN: u8 = 0x02;
    const RST: u8 = 0x04;
    if frame.len() < 34 || frame[12..14] != IPV4 || frame[23] != TCP {
        return false;
    }
    let Some(segment) = frame.get_mut(14 + 4 * usize::from(frame[14] & 0x0f)..) else {
        return false;
    };
    if segment.len() < 20 || segment[13] & (SYN | RST) != 0 {
        return false;
    }
    segment[13] |= RST;
    // Update the one's complement checksum for the added bit.
    let sum = u32::from(!u16::from_be_bytes([segment[16], segment[17]])) + u32::from(RST);
    let sum = (sum & 0xffff) + (sum >> 16);
    let checksum = !u16::try_from(sum).unwrap_or(u16::MAX);
    segment[16..18].copy_from_slice(&checksum.to_be_bytes());
    true
}

/// The buffer of a throttled link is full.
struct Full;
