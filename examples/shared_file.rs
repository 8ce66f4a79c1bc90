//! Two processes write to one file. One is paused until its lease has expired, and its stale write is refused.
//!
//! ```text
//!   writer ada ──┐  write 33 …                         "stale: 34 was here"
//!                ├──► the keeper of the file ──► file
//!   writer bob ──┘  write 34 …    fence::Highest
//!
//! scripts/cluster up
//! cargo run --example shared_file
//! ```
//!
//! One process, the keeper, owns the file, and writers send it each line with their fencing token. Each writer is a
//! separate process, so that one can be paused with SIGSTOP between its last check of the lock and its write. No lock
//! can prevent that write; only the keeper can refuse it, even after its own restart. The program exits with 0
//! only if the file is as expected.

mod local;

use std::error::Error;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitCode, Stdio};
use std::time::Duration;

use quorumlock::fence::{Highest, Stale};
use quorumlock::{Client, FencingToken};

type Failure = Box<dyn Error>;

/// The lock's TTL, which is how long a paused writer blocks the other writer.
const TTL: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let outcome = match (arguments.next().as_deref(), arguments.next()) {
        (Some("writer"), Some(name)) => write_twice(&name),
        _ => tell(),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nNot as it should be: {failure}");
            ExitCode::FAILURE
        }
    }
}

// --- a writer ---------------------------------------------------------------------------------

/// Acquires the lock and writes two lines, each when the parent process says so.
#[tokio::main]
async fn write_twice(name: &str) -> Result<(), Failure> {
    // The guard extends the lock automatically.
    let config = local::config().with_env()?.ttl(TTL);
    let client = Client::with_config(config)?;
    let guard = client.lock("shared-file").acquire().await?;
    let token = guard.fencing_token();
    let mut orders = io::stdin().lock().lines();
    for line in 1..=2 {
        if !guard.is_held() {
            break;
        }
        // The lock was held a moment ago, but the process can be paused between that check and the write.
        println!("ready {}", u64::from(token));
        // The writer waits here for the parent's go-ahead. The parent sends SIGSTOP at this point to simulate the
        // pause.
        if orders.next().transpose()?.is_none() {
            break;
        }
        // The write carries the token, so the keeper can refuse it even though the check above passed.
        println!("write {} {name}, line {line}", u64::from(token));
        let answer = orders.next().transpose()?.unwrap_or_default();
        eprintln!("  {name} hears: {answer}");
    }
    println!("over {}", if guard.is_held() { "held" } else { "lost" });
    Ok(())
}

// --- the keeper of the file -------------------------------------------------------------------

/// The file, and the highest token that has written to it.
///
/// `Highest` forgets its token when the keeper ends. So each line begins with its writer's token, which thus lasts as
/// long as the data.
struct Keeper {
    file: File,
    highest: Highest,
}

impl Keeper {
    fn open(path: &Path) -> Result<Keeper, Failure> {
        let file = OpenOptions::new().append(true).open(path)?;
        let tokens = read_lines(path)?.into_iter().map(|(token, _)| token);
        let highest = Highest::starting_at(tokens.max().unwrap_or(FencingToken::NONE));
        Ok(Keeper { file, highest })
    }

    /// Appends a line, unless a higher token has written before.
    fn write(&mut self, token: FencingToken, line: &str) -> io::Result<Result<(), Stale>> {
        let (mut file, line) = (&self.file, format!("{} {line}\n", u64::from(token)));
        let append = || {
            file.write_all(line.as_bytes())?;
            file.sync_data()
        };
        match self.highest.write(token, append) {
            Ok(written) => written.map(Ok),
            Err(stale) => Ok(Err(stale)),
        }
    }
}

/// The token and the text of each line.
fn read_lines(path: &Path) -> Result<Vec<(FencingToken, String)>, Failure> {
    let parse = |line: &str| {
        let (token, text) = line.split_once(' ').ok_or("a line without a token")?;
        Ok((FencingToken::from_u64(token.parse()?), text.to_owned()))
    };
    std::fs::read_to_string(path)?.lines().map(parse).collect()
}

// --- the story --------------------------------------------------------------------------------

fn tell() -> Result<(), Failure> {
    // If the nodes are missing, this says so before a writer starts.
    local::nodes();
    let file = tempfile::NamedTempFile::new()?;
    let mut keeper = Keeper::open(file.path())?;
    println!("Ada takes the lock and writes a line.");
    let mut ada = Writer::start("ada")?;
    let old = ada.ready()?;
    ada.order("go")?;
    if let Err(stale) = ada.serve(&mut keeper)? {
        return Err(format!("ada's first line was refused: {stale}").into());
    }

    println!("She looks at the lock, which is hers, and is stopped before she writes.");
    ada.ready()?;
    ada.signal("STOP")?;
    ada.order("go")?;

    println!("Her lease runs out, and Bob has the lock.");
    let mut bob = Writer::start("bob")?;
    let new = bob.ready()?;
    bob.order("go")?;
    if let Err(stale) = bob.serve(&mut keeper)? {
        return Err(format!("bob was refused: {stale}").into());
    }

    println!("The keeper restarts, and finds Bob's token in the file.");
    keeper = Keeper::open(file.path())?;

    println!("Ada goes on, knows nothing, and writes.");
    ada.signal("CONT")?;
    let Err(stale) = ada.serve(&mut keeper)? else {
        return Err("the stale line was accepted".into());
    };
    let held = ada.over()?;

    bob.ready()?;
    bob.order("go")?;
    if let Err(stale) = bob.serve(&mut keeper)? {
        return Err(format!("bob's second line was refused: {stale}").into());
    }
    bob.over()?;

    println!("\nThe file:");
    let text = Vec::from_iter(read_lines(file.path())?.into_iter().map(|(_, text)| text));
    text.iter().for_each(|line| println!("  {line}"));
    let expected = ["ada, line 1", "bob, line 1", "bob, line 2"];
    if text != expected || new <= old || stale.offered != old || stale.highest != new {
        return Err(format!("tokens {old} and {new}, refused: {stale}").into());
    }
    if held {
        return Err("ada's guard still says that she holds the lock".into());
    }
    println!("Ada's second line is not in it, and her guard has told her that the lock is lost.");
    Ok(())
}

/// A writer process and its pipes. Dropping this value kills the process.
struct Writer {
    name: &'static str,
    child: Child,
    orders: ChildStdin,
    says: io::Lines<BufReader<ChildStdout>>,
}

impl Writer {
    fn start(name: &'static str) -> Result<Writer, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["writer", name]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let (orders, says) = (child.stdin.take(), child.stdout.take());
        Ok(Writer {
            name,
            child,
            orders: orders.ok_or("no pipe to a writer")?,
            says: BufReader::new(says.ok_or("no pipe from a writer")?).lines(),
        })
    }

    /// Waits until the writer holds the lock and is about to write.
    fn ready(&mut self) -> Result<FencingToken, Failure> {
        let token = self.hear("ready")?;
        Ok(FencingToken::from_u64(token.parse()?))
    }

    fn order(&mut self, what: &str) -> io::Result<()> {
        writeln!(self.orders, "{what}")
    }

    /// Waits for the writer's request, applies it to the file and replies.
    fn serve(&mut self, keeper: &mut Keeper) -> Result<Result<(), Stale>, Failure> {
        let order = self.hear("write")?;
        let (token, line) = order.split_once(' ').ok_or("a write without a line")?;
        let verdict = keeper.write(FencingToken::from_u64(token.parse()?), line)?;
        match verdict {
            Ok(()) => self.order("written")?,
            Err(stale) => self.order(&stale.to_string())?,
        }
        Ok(verdict)
    }

    /// Waits until the writer has finished. Returns whether it still held the lock.
    fn over(&mut self) -> Result<bool, Failure> {
        Ok(self.hear("over")? == "held")
    }

    fn hear(&mut self, what: &str) -> Result<String, Failure> {
        let line = self.says.next().transpose()?.unwrap_or_default();
        match line.split_once(' ') {
            Some((word, rest)) if word == what => Ok(rest.to_owned()),
            _ => Err(format!("{} says {line:?} and not {what:?}", self.name).into()),
        }
    }

    /// Sends a signal to the writer. A stopped writer reads nothing from its pipe until it is resumed.
    fn signal(&self, signal: &str) -> Result<(), Failure> {
        let kill = format!("kill -{signal} {}", self.child.id());
        match Command::new("sh").args(["-c", &kill]).status()?.success() {
            true => Ok(()),
            false => Err(format!("no SIG{signal} to {}", self.name).into()),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
