//! Nodes at a distance.
//!
//! A proxy acknowledges bytes at once, which hides TCP's slow start. So where it may, this process enters a network
//! namespace of its own, and delays the packets themselves: a TUN device returns each with its addresses swapped, so
//! that every other address of its subnet is this host at a distance.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use support::{Cluster, Proxy};

/// A bandwidth that limits nothing, in Mbit/s.
pub const FAST: u32 = 1_000;

/// A link drops the packets that would wait longer than this.
const BUFFER: Duration = Duration::from_millis(200);

/// The one-way delay and the Mbit/s of each link.
static ROUTE: Mutex<(Duration, u32)> = Mutex::new((Duration::ZERO, FAST));

pub enum Network {
    Packets,
    Proxies,
}

pub struct Nodes {
    pub urls: Vec<String>,
    proxies: Vec<Proxy>,
    _servers: Cluster,
}

impl Network {
    /// Must be called before any other thread starts, because threads inherit their namespace.
    pub fn start() -> Self {
        match open_device() {
            Ok(device) => {
                std::thread::spawn(|| reflect(device));
                Network::Packets
            }
            Err(why) => {
                eprintln!("Proxies add the delay, and hide TCP's slow start: {why}.");
                Network::Proxies
            }
        }
    }

    pub fn nodes(&self, count: usize) -> Nodes {
        if let Network::Proxies = self {
            let servers = Cluster::start(count);
            let proxies = Vec::from_iter(servers.ports().into_iter().map(Proxy::in_front_of));
            let urls = proxies
                .iter()
                .map(|proxy| format!("redis://127.0.0.1:{}", proxy.port()))
                .collect();
            return Nodes {
                urls,
                proxies,
                _servers: servers,
            };
        }
        let options = ["--bind", "127.0.0.1", "10.9.0.1", "--protected-mode", "no"];
        let servers = Cluster::with(count, |_, server| server.args(options));
        let urls = (2..)
            .zip(servers.ports())
            .map(|(host, port)| format!("redis://10.9.0.{host}:{port}"))
            .collect();
        Nodes {
            urls,
            proxies: Vec::new(),
            _servers: servers,
        }
    }
}

impl Nodes {
    pub fn route(&self, round_trip_millis: u64, megabits: u32) {
        let delay = Duration::from_millis(round_trip_millis) / 2;
        *ROUTE.lock().expect("no panic") = (delay, megabits);
        for proxy in &self.proxies {
            proxy.delay(delay);
        }
    }
}

fn ip(arguments: &str) -> io::Result<()> {
    let output = Command::new("ip").args(arguments.split(' ')).output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("`ip {arguments}` failed")))
    }
}

#[cfg(not(target_os = "linux"))]
fn open_device() -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn open_device() -> io::Result<File> {
    // Without `ip`, the new namespace would not even have loopback.
    ip("link")?;
    // SAFETY: the call takes no pointer.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(io::Error::last_os_error());
    }
    ip("link set lo up")?;
    let device = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open("/dev/net/tun")?;
    // SAFETY: zeroes are a valid `ifreq`. Its empty name asks for the first free one, `tun0`.
    let failed = unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
        libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) != 0
    };
    if failed {
        return Err(io::Error::last_os_error());
    }
    ip("addr add 10.9.0.1/32 dev tun0")?;
    ip("link set tun0 txqueuelen 20000 up")?;
    ip("route add 10.9.0.0/24 dev tun0 congctl cubic")?;
    // Otherwise one library's connections would start with what TCP has learnt from another's.
    std::fs::write("/proc/sys/net/ipv4/tcp_no_metrics_save", "1")?;
    Ok(device)
}

fn reflect(mut device: File) {
    let (mut under_way, mut busy_until) = (BTreeMap::new(), HashMap::new());
    let (mut buffer, mut count) = ([0; 2048], 0u64);
    loop {
        let (delay, megabits) = *ROUTE.lock().expect("no panic");
        while let Ok(length) = device.read(&mut buffer) {
            // In IPv4 without options, bytes 12 to 19 are the addresses and 20 to 23 the ports.
            let (now, link) = (
                Instant::now(),
                (buffer[19], buffer[20..22] < buffer[22..24]),
            );
            let sent = busy_until.entry(link).or_insert(now);
            if buffer[0] == 0x45 && *sent < now + BUFFER {
                *sent = now.max(*sent) + Duration::from_micros(8 * length as u64) / megabits;
                buffer[12..20].rotate_left(4);
                count += 1;
                under_way.insert((*sent + delay, count), buffer[..length].to_vec());
            }
        }
        while let Some(first) = under_way.first_entry()
            && first.key().0 <= Instant::now()
        {
            // TCP repeats a packet that the device does not take.
            let _ = device.write(&first.remove());
        }
        let millis = under_way.keys().next().map_or(-1, |(due, _)| {
            (*due - Instant::now()).as_millis() as i32 + 1
        });
        let mut readable = libc::pollfd {
            fd: device.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: the pointer is to one `pollfd`, which outlives the call.
        unsafe { libc::poll(&raw mut readable, 1, millis) };
    }
}
