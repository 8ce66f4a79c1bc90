//! The file to which all replicas append the begin and the end of their work, and which thus orders those events.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// The number of the current tick.
pub fn tick(period: Duration) -> u128 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() / period.as_millis()
}

#[derive(Clone, Copy)]
pub struct Journal(&'static Path);

impl Journal {
    pub fn at(path: &Path) -> Journal {
        let journal = Journal(Box::leak(path.into()));
        journal.open();
        journal
    }

    fn open(self) -> File {
        File::options()
            .create(true)
            .append(true)
            .open(self.0)
            .unwrap()
    }

    pub fn note(self, event: &str) {
        self.note_for(std::process::id(), event);
    }

    /// Appends a line in a single write.
    pub fn note_for(self, process: u32, event: &str) {
        let time = UNIX_EPOCH.elapsed().unwrap();
        let line = format!("{time:.3?} {process} {event}\n");
        self.open().write_all(line.as_bytes()).unwrap();
    }

    pub async fn work(self, name: &str, length: Duration) {
        self.note(&format!("begin {name}"));
        tokio::time::sleep(length).await;
        self.note(&format!("end {name}"));
    }

    pub async fn digest(self, period: Duration) -> anyhow::Result<()> {
        let tick = tick(period);
        self.work("digest", period / 8).await;
        self.note(&format!("done {tick}"));
        Ok(())
    }

    /// Each event so far, with its process.
    pub fn events(self) -> Vec<(u32, String)> {
        let text = std::fs::read_to_string(self.0).unwrap();
        let event = |line: &str| {
            let (_time, line) = line.strip_suffix('\n')?.split_once(' ')?;
            let (process, event) = line.split_once(' ')?;
            Some((process.parse().ok()?, event.to_owned()))
        };
        text.split_inclusive('\n').filter_map(event).collect()
    }

    /// Asserts that no work has overlapped, and that only a kill has cut any. Returns how often each work has ended.
    pub fn judge_work(self) -> BTreeMap<String, usize> {
        let (mut working, mut ended) = (BTreeMap::new(), BTreeMap::new());
        for (line, (process, event)) in self.events().into_iter().enumerate() {
            if let Some(name) = event.strip_prefix("begin ") {
                let other = working.insert(name.to_owned(), process);
                assert_eq!(other, None, "line {line}: an earlier {name} has not ended");
            } else if let Some(name) = event.strip_prefix("end ") {
                assert_eq!(working.remove(name), Some(process), "line {line}");
                *ended.entry(name.to_owned()).or_default() += 1;
            } else if event == "killed" {
                working.retain(|_, worker| *worker != process);
            }
        }
        assert!(working.is_empty(), "cut by SIGTERM: {working:?}");
        ended
    }

    /// The lines that explain a missed or repeated tick.
    pub fn story(self) -> String {
        let text = std::fs::read_to_string(self.0).unwrap();
        let is_routine = |line: &str| line.ends_with(" step\n") || line.ends_with(" report\n");
        text.split_inclusive('\n')
            .filter(|line| !is_routine(line))
            .collect()
    }

    /// The tick of each successful run.
    pub fn done_ticks(self) -> Vec<u128> {
        let tick = |(_, event): (u32, String)| event.strip_prefix("done ")?.parse().ok();
        self.events().into_iter().filter_map(tick).collect()
    }
}
