//! Captures warnings and errors.
//!
//! The subscriber is global, because `tracing` would otherwise disable an event for all threads when a test without a
//! subscriber meets it first.

use std::io;
use std::sync::{Mutex, Once};
use std::thread::{self, ThreadId};

static LINES: Mutex<Vec<(ThreadId, String)>> = Mutex::new(Vec::new());

struct Writer;

impl io::Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line).trim().to_owned();
        LINES.lock().unwrap().push((thread::current().id(), text));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log from its creation on.
#[derive(Clone, Copy)]
pub struct Log {
    earlier: usize,
}

impl Log {
    pub fn start() -> Log {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            let format = tracing_subscriber::fmt().without_time().with_target(false);
            let warnings = format.with_max_level(tracing::Level::WARN);
            warnings.with_writer(|| Writer).init();
        });
        let earlier = LINES.lock().unwrap().len();
        Log { earlier }
    }

    fn lines(self, is_wanted: impl Fn(ThreadId, &str) -> bool) -> Vec<String> {
        let lines = LINES.lock().unwrap();
        let recent = lines[self.earlier..].iter();
        let wanted = recent.filter(|(thread, line)| is_wanted(*thread, line));
        wanted.map(|(_, line)| line.clone()).collect()
    }

    /// The lines of this thread, on which a test's runtime polls all its tasks.
    pub fn own(self) -> Vec<String> {
        self.lines(|thread, _| thread == thread::current().id())
    }

    /// Counts the lines of this thread that contain `text`.
    pub fn count(self, text: &str) -> usize {
        self.own().iter().filter(|line| line.contains(text)).count()
    }

    /// The lines of all threads that contain `text`.
    pub fn about(self, text: &str) -> Vec<String> {
        self.lines(|_, line| line.contains(text))
    }
}
