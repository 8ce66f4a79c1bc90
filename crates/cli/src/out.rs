//! The command's output, as text or JSON. Colour is used only on a terminal.
//!
//! A dedicated thread writes the messages to standard error. A write to a full pipe or a stopped terminal blocks, and
//! the task that supervises the child must never block.

use std::fmt::Display;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Duration;

use anstream::adapter::strip_str;
use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use quorumlock::{ConfigError, disturbs_output, escaped};
use serde_json::{Value, json};

use super::layout::wrapped;

/// The output format: text or JSON.
#[derive(Clone, Copy)]
pub(crate) struct Out {
    pub(crate) json: bool,
}

impl Out {
    /// Prints a subcommand's result to standard output: `value` as JSON, or `text` with its first line in `colour`.
    ///
    /// # Errors
    /// The write fails. A closed pipe is not an error.
    pub(crate) fn result(
        self,
        value: &Value,
        text: &str,
        colour: Option<AnsiColor>,
    ) -> io::Result<()> {
        if self.json {
            return print(escaped_json(&format!("{value:#}\n"))).map(drop);
        }
        let (head, rest) = text.split_once('\n').unwrap_or((text, ""));
        let style = colour.map_or(Style::new(), |colour| colour.on_default());
        let text = wrapped(&format!("{style}{head}{style:#}\n{rest}"), io::stdout());
        print(adapted(&text, &io::stdout())).map(drop)
    }

    /// Prints an error or a notice to standard error, as one line. `kind` is the `event` field in JSON output.
    pub(crate) fn report(self, kind: &str, text: impl Display) {
        self.report_with(kind, text, json!({}));
    }

    /// Like `report`, with additional fields in JSON output.
    pub(crate) fn report_with(self, kind: &str, text: impl Display, mut more: Value) {
        if self.json {
            more["event"] = kind.into();
            more["text"] = text.to_string().into();
            let line = escaped_json(&format!("{more}\n"));
            return submit(move || overwrite_line(&line));
        }
        let (red, text) = (AnsiColor::Red.on_default(), escaped(&text.to_string()));
        let line = format!("{red}quorumlock:{red:#} {text}\n");
        queue(wrapped(&line, io::stderr()));
    }

    /// Returns a callback that prints configuration warnings.
    pub(crate) fn warner(self) -> impl Fn(&ConfigError) {
        move |warning| self.report("warning", warning)
    }
}

/// Escapes those characters in serialised JSON that the text output escapes too. The values stay the same.
pub(crate) fn escaped_json(json: &str) -> String {
    let mut safe = String::with_capacity(json.len());
    for letter in json.chars() {
        // The serialiser has escaped the newlines within strings, so any other one separates two values.
        if letter != '\n' && disturbs_output(letter) {
            safe.push_str(&format!("\\u{:04x}", u32::from(letter)));
        } else {
            safe.push(letter);
        }
    }
    safe
}

/// Prints `text` to standard output as it is. Returns `false` if the reader has closed the pipe, as `head` does.
///
/// # Errors
/// The write fails for another reason.
pub(crate) fn print(text: impl AsRef<[u8]>) -> io::Result<bool> {
    match write(io::stdout(), text) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        // A bare "No space left on device" could be a node's.
        Err(error) => Err(io::Error::new(
            error.kind(),
            format!("cannot write to standard output: {error}"),
        )),
    }
}

/// Removes colours and other control sequences from `text`, unless `stream` shows colours.
fn adapted(text: &str, stream: &impl RawStream) -> String {
    match AutoStream::choice(stream) {
        ColorChoice::Never => strip_str(text).to_string(),
        _ => text.to_owned(),
    }
}

fn write(mut to: impl Write, text: impl AsRef<[u8]>) -> io::Result<()> {
    to.write_all(text.as_ref())?;
    to.flush()
}

type Job = Box<dyn FnOnce() + Send>;

static WRITER: OnceLock<SyncSender<Job>> = OnceLock::new();

/// The capacity of the message queue. Messages are dropped while it is full.
const QUEUE: usize = 64;

/// How long the command waits at exit for its queued messages to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// A writer for the log, which queues each line as a message.
pub(crate) struct Lines;

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        queue(String::from_utf8_lossy(bytes).into_owned());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Routes panic messages through the message queue. A panic must not block on standard error: the child would keep
/// running unsupervised, because the watchdog detects the failure only when this process exits or its deadline passes.
pub(crate) fn queue_panics() {
    std::panic::set_hook(Box::new(|panic| queue(format!("quorumlock: {panic}\n"))));
}

/// Whether the cursor is at the end of a progress line.
static LINE_IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// Replaces the progress line on the terminal.
pub(crate) fn draw_line(text: String) {
    // While the terminal is stopped, redraws must not fill the queue and displace messages.
    if stderr_has_room() {
        submit(move || {
            overwrite_line(&text);
            LINE_IS_SHOWN.store(true, Ordering::Relaxed);
        });
    }
}

/// Erases the progress line, and waits for that, since a result or the child's output follows.
pub(crate) fn erase_line() {
    queue(String::new());
    flush();
}

fn queue(text: String) {
    submit(move || overwrite_line(&adapted(&text, &io::stderr())));
}

/// Writes to standard error, in place of the progress line if there is one. A failure cannot be reported anywhere.
fn overwrite_line(text: &str) {
    if LINE_IS_SHOWN.swap(false, Ordering::Relaxed) {
        let _ = write(io::stderr(), "\r\x1b[K");
    }
    // A single write keeps the line whole in a log that several processes share.
    let _ = write(io::stderr(), text);
}

/// Hands a write to the thread for standard error.
fn submit(write: impl FnOnce() + Send + 'static) {
    let writer = WRITER.get_or_init(|| {
        let (sender, jobs) = sync_channel::<Job>(QUEUE);
        let write = move || {
            // Block SIGTTOU in this thread. Under `stty tostop`, a write while the child's group is in the foreground
            // would otherwise raise that signal and stop this whole process.
            // All other signals are for the main thread, which must have seen them before it starts a child.
            let _ = SigSet::all().thread_block();
            jobs.into_iter().for_each(|job| job());
        };
        let _ = thread::Builder::new().spawn(write);
        sender
    });
    // If the writer thread could not start, as at a container's process limit, this thread writes the message, provided
    // that standard error has room.
    if let Err(TrySendError::Disconnected(write)) = writer.try_send(Box::new(write))
        && stderr_has_room()
    {
        write();
    }
}

fn stderr_has_room() -> bool {
    let stderr = io::stderr();
    let mut room = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    poll(&mut room, PollTimeout::ZERO) == Ok(1)
}

/// Waits until the queued messages are written. The wait ends after `FLUSH_TIMEOUT`, because the process that reads
/// standard error may be blocked.
pub(crate) fn flush() {
    let (done, written) = sync_channel(1);
    let marker = move || {
        let _ = done.send(());
    };
    if let Some(Ok(())) = WRITER.get().map(|writer| writer.try_send(Box::new(marker))) {
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}
