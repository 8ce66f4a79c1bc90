//! Compares the library with kazoo's `Lock` on three ZooKeeper servers. kazoo runs in a Python process, with a thread
//! for each task.

use std::process::{Command, Stdio};

use support::Zookeeper;

use crate::compare::{self, Contender, Names, Rate, new_prefix};

pub fn run() -> String {
    let ensemble = Zookeeper::start_with(3, "tickTime=2000\nforceSync=yes\nmaxClientCnxns=0");
    let hosts = ensemble.hosts();
    let (ports, url) = (compare::ports(&hosts), |port| {
        format!("zookeeper://127.0.0.1:{port}")
    });
    let urls = Vec::from_iter(ports.iter().copied().map(url));
    compare::beside("ZooKeeper", &urls, Vec::from_iter(kazoo(&hosts)));
    compare::alone("ZooKeeper", &ports, url)
}

/// Returns `None` if Python or kazoo is not installed.
fn kazoo(hosts: &[String]) -> Option<Contender<'_>> {
    if !python("import kazoo")
        .status()
        .is_ok_and(|status| status.success())
    {
        eprintln!("kazoo is not measured: it is not installed");
        return None;
    }
    let rate = |names: Names| -> Rate<'_> {
        Box::new(move |tasks, time| {
            let output = python(include_str!("kazoo_worker.py"))
                .args([hosts.join(","), format!("{names:?}"), new_prefix()])
                .args([tasks.to_string(), time.as_secs_f64().to_string()])
                .output();
            let rate = String::from_utf8_lossy(&output.expect("Python").stdout)
                .trim()
                .parse();
            rate.expect("kazoo's rate")
        })
    };
    Some(Contender {
        name: "kazoo",
        free: Some(rate(Names::Own)),
        handovers: Some(rate(Names::Shared)),
    })
}

fn python(program: &str) -> Command {
    let mut python = Command::new("python3");
    python.env(
        "PYTHONPATH",
        concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers/python"),
    );
    python.args(["-c", program]).stderr(Stdio::inherit());
    python
}
