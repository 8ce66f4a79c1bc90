//! Reads the log lines that operators alert on from the table in docs/operations.md.

/// A log line of the table. A variant that no test uses is reported as dead code.
#[derive(Clone, Copy)]
pub enum Alert {
    NodeDown,
    NodeBehind,
    NodeCaughtUp,
    Unlocked,
    LockingResumed,
    LockLost,
    DataLost,
    Drift,
    ClockGained,
    ClockJumped,
    SameServer,
    Disagreement,
}

impl Alert {
    /// The level and the message. The variants are in the order of the table.
    pub fn line(self) -> &'static str {
        lines().nth(self as usize).expect("a line in the table")
    }
}

fn lines() -> impl Iterator<Item = &'static str> {
    let page = include_str!("../../docs/operations.md").lines();
    let table = page.skip_while(|row| !row.starts_with("| problem | signs |"));
    let rows = table.take_while(|row| row.starts_with('|'));
    let quoted = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    quoted.filter(|text| {
        ["ERROR ", "WARN ", "INFO "]
            .iter()
            .any(|level| text.starts_with(level))
    })
}

#[test]
fn every_line_of_the_table_has_a_variant() {
    assert_eq!(lines().count(), Alert::Disagreement as usize + 1);
}
