//! One lock and 2, 8 or 64 clients, each with its own thread and connection, that hold it for 1 ms at a time.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use futures::executor::block_on;
use quorumlock::Client;
use support::bench::{is_measured, load_average, patient_client, setting};

use super::Work;

pub const WORK: Duration = Duration::from_millis(1);

/// The two numbers of clients that are compared.
const FEW: usize = 2;
pub fn many() -> usize {
    if is_measured() { 64 } else { 4 }
}

/// The turns that each client takes before the measurement. A PostgreSQL connection plans each statement at its first
/// two uses, which would otherwise fall into a third of the measured turns of 64 clients, and into few of 2 clients.
const WARM_UP_TURNS: usize = 3;

/// The numbers of clients whose worst overtaking is shown.
const SMALL_GROUPS: [usize; 2] = [FEW, 8];

/// How a hold ends. A client that drops its guard asks again before its release is answered.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Release,
    Drop,
}

struct Hold {
    client: usize,
    asked: Instant,
    from: Instant,
    until: Instant,
}

struct Figures {
    per_second: f64,
    /// The most holds that began during one wait.
    longest_wait: usize,
}

/// Measures the handovers a second of a client without the library, given the number of clients and the duration.
type Bare<'a> = &'a dyn Fn(usize, Duration) -> f64;

/// Prints the library's figures on the store at `urls`. `aim` is for the ratio of many clients to few, and `peers`
/// are other programs with [`many`] clients, of which the first is the one to match.
pub fn compare(
    store: &str,
    urls: &[String],
    aim: f64,
    peers: &[(&str, Work)],
    bare: Option<Bare<'_>>,
) {
    let rounds: usize = setting("QUORUMLOCK_BENCH_ROUNDS", 3, 1);
    let time = Duration::from_secs(setting("QUORUMLOCK_BENCH_SECONDS", 3, 0));
    let time = time.max(Duration::from_millis(200));
    // A JVM needs this to compile its code.
    contend(urls, many(), "warm", time, Ending::Release);
    let (mut few, mut crowd, mut others) = (Vec::new(), Vec::new(), vec![Vec::new(); peers.len()]);
    let (mut bare_few, mut bare_crowd) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        bare_few.extend(bare.map(|bare| bare(FEW, time)));
        bare_crowd.extend(bare.map(|bare| bare(many(), time)));
        few.push(contend(
            urls,
            FEW,
            &format!("few:{round}"),
            time,
            Ending::Release,
        ));
        crowd.push(contend(
            urls,
            many(),
            &format!("many:{round}"),
            time,
            Ending::Release,
        ));
        for ((name, work), rates) in peers.iter().zip(&mut others) {
            let start = Instant::now();
            let (holds, failures) = work(
                many(),
                &format!("{}:{round}", name.replace(' ', "-")),
                start + time,
            );
            rates.push((holds.len() - failures) as f64 / start.elapsed().as_secs_f64());
        }
    }
    let rates = |figures: &[Figures]| Vec::from_iter(figures.iter().map(|it| it.per_second));
    let (few_rates, crowd_rates, many) = (rates(&few), rates(&crowd), many());
    let by = |others: &[f64]| median(crowd_rates.iter().zip(others).map(|(it, other)| it / other));
    let rate = |rates: &[f64]| median(rates.iter().copied());
    println!(
        "{store}, medians of {rounds} rounds, load {}:\n",
        load_average()
    );
    println!("| | measured | aim |\n|---|---:|---|");
    println!(
        "| handovers a second, {FEW} clients | {:.0} | |",
        rate(&few_rates)
    );
    println!(
        "| handovers a second, {many} clients | {:.0} | |",
        rate(&crowd_rates)
    );
    println!(
        "| {many} clients by {FEW} | {:.2} | at least {aim} |",
        by(&few_rates)
    );
    if bare.is_some() {
        let (few, crowd) = (rate(&bare_few), rate(&bare_crowd));
        println!("| handovers a second, {FEW} bare clients | {few:.0} | |");
        println!("| handovers a second, {many} bare clients | {crowd:.0} | |");
        println!("| {many} clients by bare ones | {:.2} | |", by(&bare_crowd));
    }
    for (index, ((name, _), rates)) in peers.iter().zip(&others).enumerate() {
        let aim = if index == 0 { "at least 1" } else { "" };
        println!(
            "| handovers a second, {many} clients of {name} | {:.0} | |",
            rate(rates)
        );
        println!(
            "| {many} clients by those of {name} | {:.2} | {aim} |",
            by(rates)
        );
    }
    for count in SMALL_GROUPS {
        let holds = contend(urls, count, &format!("drop:{count}"), time, Ending::Drop).longest_wait;
        println!(
            "| most holds during one wait, {count} clients that drop their guards | {holds} | about {count} |"
        );
    }
    let longest = crowd.iter().map(|it| it.longest_wait).max().unwrap_or(0);
    let longest = longest as f64 / (many - 1) as f64;
    println!(
        "| longest wait of {many} clients, in turns of all waiters | {longest:.1} | at most 2 |\n"
    );
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Lets `count` clients take the lock `name` again and again for `time`. The clients are new, because on
/// PostgreSQL an idle client that has waited before would still get a signal for each handover.
fn contend(urls: &[String], count: usize, name: &str, time: Duration, ending: Ending) -> Figures {
    let clients = Vec::from_iter((0..count).map(|_| patient_client(urls)));
    let barrier = &Barrier::new(clients.len());
    let mut holds: Vec<_> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(clients.iter().enumerate().map(|(number, client)| {
            scope.spawn(move || {
                for _ in 0..WARM_UP_TURNS {
                    take_turns(
                        number,
                        client,
                        &format!("{name}:warm"),
                        Instant::now(),
                        ending,
                    );
                }
                barrier.wait();
                take_turns(number, client, name, Instant::now() + time, ending)
            })
        }));
        let holds = threads.into_iter().map(|it| it.join().expect("no panic"));
        holds.flatten().collect()
    });
    for client in &clients {
        block_on(client.close()).expect("nothing to release");
    }
    holds.sort_unstable_by_key(|hold| hold.from);
    let mut handovers = 0;
    for pair in holds.windows(2) {
        assert!(pair[0].until <= pair[1].from, "two holders");
        handovers += u32::from(pair[0].client != pair[1].client);
    }
    let overtaken = |(place, hold): (usize, &Hold)| {
        place - holds.partition_point(|other| other.from < hold.asked)
    };
    let longest = holds.iter().enumerate().map(overtaken).max().unwrap_or(0);
    let start = holds.iter().map(|hold| hold.asked).min().expect("a hold");
    Figures {
        per_second: f64::from(handovers) / (holds[holds.len() - 1].until - start).as_secs_f64(),
        longest_wait: longest,
    }
}

/// Takes the lock until `end`, and at least once.
fn take_turns(
    number: usize,
    client: &Client,
    name: &str,
    end: Instant,
    ending: Ending,
) -> Vec<Hold> {
    let (lock, mut holds) = (client.lock(name).wait_forever(), Vec::new());
    while holds.is_empty() || Instant::now() < end {
        let asked = Instant::now();
        let guard = block_on(lock.acquire()).expect("a lock on a healthy store");
        let from = Instant::now();
        std::thread::sleep(WORK);
        holds.push(Hold {
            client: number,
            asked,
            from,
            until: Instant::now(),
        });
        if ending == Ending::Release {
            block_on(guard.release()).expect("a release on a healthy store");
        }
    }
    holds
}
