//! Records the commands that a server executes, with MONITOR on a thread.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::probe::Probe;
use super::{encode, eventually};

const LIMIT: Duration = Duration::from_secs(5);

/// One command as MONITOR showed it.
#[derive(Debug, Clone, PartialEq)]
pub struct Seen {
    /// The server's wall clock, in seconds.
    pub at: f64,
    /// The client's address, or "lua" for a call made by a script.
    pub from: String,
    pub args: Vec<Vec<u8>>,
}

impl Seen {
    /// The command's name in capitals.
    pub fn name(&self) -> String {
        self.args
            .first()
            .map(|a| String::from_utf8_lossy(a).to_uppercase())
            .unwrap_or_default()
    }
}

/// Collects the commands that a server executes, until it is stopped or dropped.
///
/// The server omits AUTH and other secret or administrative commands.
pub struct Monitor {
    port: u16,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    lines: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl Monitor {
    /// Starts to monitor the server on `port`, and returns when the server has confirmed MONITOR.
    pub fn on(port: u16) -> Monitor {
        let shared = Arc::new(Shared::default());
        let reader =
            connect(port).unwrap_or_else(|error| panic!("no MONITOR on port {port}: {error}"));
        let theirs = Arc::clone(&shared);
        let thread = std::thread::spawn(move || collect(reader, &theirs));
        Monitor {
            port,
            shared,
            thread: Some(thread),
        }
    }

    /// All commands that were run before this call, in order.
    pub fn seen(&self) -> Vec<Seen> {
        self.catch_up();
        let lines = self
            .shared
            .lines
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let seen = lines.iter().filter_map(|line| parse_line(line));
        seen.filter(|seen| !seen.args.iter().any(|arg| arg.starts_with(MARK.as_bytes())))
            .collect()
    }

    /// The commands with this name, ignoring case.
    pub fn of(&self, name: &str) -> Vec<Seen> {
        self.seen()
            .into_iter()
            .filter(|seen| seen.name() == name.to_uppercase())
            .collect()
    }

    /// Returns all commands, and stops the thread.
    pub fn stop(self) -> Vec<Seen> {
        self.seen()
    }

    /// Sends a marker command and waits until MONITOR reports it, which proves that all earlier commands have been
    /// reported. Returns at once if the server is down.
    fn catch_up(&self) {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let mark = format!(
            "{MARK}{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        let asked =
            Probe::connect(self.port).and_then(|mut probe| probe.try_command(&["ECHO", &mark]));
        if asked.is_ok() {
            let reported = eventually(LIMIT, || {
                let lines = self
                    .shared
                    .lines
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                lines.iter().rev().any(|line| line.contains(&mark))
                    || self.thread.as_ref().is_none_or(JoinHandle::is_finished)
            });
            assert!(reported, "MONITOR on port {} fell behind", self.port);
        }
    }
}

const MARK: &str = "monitor-mark-";

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn connect(port: u16) -> io::Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(&encode(&["MONITOR"]))?;
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    if line.trim_end() != "+OK" {
        return Err(io::Error::other(format!("the server answered {line:?}")));
    }
    reader
        .get_ref()
        .set_read_timeout(Some(Duration::from_millis(20)))?;
    Ok(reader)
}

fn collect(mut reader: BufReader<TcpStream>, shared: &Shared) {
    let mut line = Vec::new();
    while !shared.stop.load(Ordering::Relaxed) {
        // Bytes read before a timeout stay in `line`, and the next read appends to them.
        match reader.read_until(b'\n', &mut line) {
            Ok(0) => return,
            Ok(_) if line.ends_with(b"\n") => {
                let text = String::from_utf8_lossy(&line).trim_end().to_owned();
                shared
                    .lines
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(text);
                line.clear();
            }
            Ok(_) => return,
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => return,
        }
    }
}

/// Parses a line of MONITOR output, such as `+1700000000.123456 [0 127.0.0.1:50000] "SET" "key" "va\x00lue"`.
fn parse_line(line: &str) -> Option<Seen> {
    let (at, rest) = line.strip_prefix('+')?.split_once(" [")?;
    let (place, rest) = rest.split_once("] ")?;
    let from = place
        .split_once(' ')
        .map_or(place, |(_, from)| from)
        .to_owned();
    Some(Seen {
        at: at.parse().ok()?,
        from,
        args: unquote(rest.as_bytes()),
    })
}

/// Undoes the server's quoting: words in double quotes, with backslash escapes.
fn unquote(text: &[u8]) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut word: Option<Vec<u8>> = None;
    let mut at = 0;
    while at < text.len() {
        match (&mut word, text[at]) {
            (None, b'"') => word = Some(Vec::new()),
            (None, _) => {}
            (Some(_), b'"') => words.extend(word.take()),
            (Some(word), b'\\') => {
                let (byte, used) = unescape(&text[at + 1..]);
                word.push(byte);
                at += used;
            }
            (Some(word), byte) => word.push(byte),
        }
        at += 1;
    }
    words
}

/// Decodes the escape after a backslash. Returns the byte and the length of the escape.
fn unescape(text: &[u8]) -> (u8, usize) {
    match text {
        [b'x', high, low, ..] => {
            let digits = [*high, *low];
            let hex = std::str::from_utf8(&digits).ok();
            (
                hex.and_then(|hex| u8::from_str_radix(hex, 16).ok())
                    .unwrap_or(b'?'),
                3,
            )
        }
        [b'n', ..] => (b'\n', 1),
        [b'r', ..] => (b'\r', 1),
        [b't', ..] => (b'\t', 1),
        [b'a', ..] => (7, 1),
        [b'b', ..] => (8, 1),
        [other, ..] => (*other, 1),
        [] => (b'\\', 0),
    }
}
