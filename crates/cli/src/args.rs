//! The arguments.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use super::help;

/// Runs commands under a distributed lock, and shows who holds it. Locks live on Redis or Valkey
/// nodes, in PostgreSQL, etcd or ZooKeeper.
#[derive(Parser)]
#[command(name = "quorumlock", version, after_long_help = help::text(help::COMMAND))]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(subcommand)]
    pub(crate) action: Action,
}

#[derive(Args)]
pub(crate) struct Common {
    /// The configuration file
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// A node's URL, instead of the configured ones. Repeat it for each node, all before or all
    /// after the subcommand. Passwords are refused, since other users can read the command line
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) node: Vec<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Subcommand)]
pub(crate) enum Action {
    Run(Run),
    /// Show who holds a lock, by quorum and on each node
    Status {
        resource: OsString,
    },
    /// List the locks whose names begin with PREFIX, or all locks
    List {
        #[arg(default_value = "")]
        prefix: OsString,
    },
    /// Release a lock that another client holds
    ///
    /// The holder may still be running. It learns of the loss at its next extension, and until then
    /// another client can be granted the lock. Prints the previous holder.
    Release {
        resource: OsString,
        /// Confirm that the lock is taken from its holder
        #[arg(long)]
        force: bool,
    },
    /// Check the nodes and the settings
    Check,
    /// Print every effective setting, and where it comes from
    Config,
    /// Print the SQL that creates the table for locks in PostgreSQL: quorumlock sql | psql
    Sql {
        /// Print the table that refuses stale fencing tokens instead. It belongs in the database of
        /// the data that it protects
        #[arg(long)]
        fence: bool,
    },
    /// Print a completion script
    Completions {
        shell: Shell,
    },
    /// Print the manual page of quorumlock, or of one subcommand
    Man {
        subcommand: Option<String>,
    },
}

/// Run a command while holding a lock
///
/// The lock extends itself until the command and all that it has started are gone, and is released
/// then. If it is going to be lost, they get TERM, and KILL before the end of validity. Only what runs
/// in a session of its own, as daemons and `su -c` do, is left alone.
///
/// Signals are passed on: TERM, INT, HUP, QUIT, USR1, USR2, WINCH, TSTP and CONT. One that comes while
/// waiting for the lock ends the wait. After a Ctrl-C this command ends by that signal itself, so that a
/// script around it ends, too. Ctrl-Z also stops the extension of the lock: a command that is stopped for
/// longer than the TTL is killed.
///
/// The command gets its arguments as they are, without a shell in between.
#[derive(Args)]
#[command(after_long_help = help::text(help::RUN))]
pub(crate) struct Run {
    /// How long the lock lasts unless it is extended [default: 10s, or as configured]
    #[arg(long, value_name = "DURATION")]
    pub(crate) ttl: Option<String>,
    /// How long to wait for the lock: a duration, or "forever" [default: 30s, or as configured; 0s
    /// with --if-held skip and with --at-least]
    #[arg(long, value_name = "DURATION")]
    pub(crate) wait: Option<String>,
    /// Take the lock as a reader, together with other users of --shared (Redis and Valkey only).
    /// Without it the lock is exclusive
    #[arg(long)]
    pub(crate) shared: bool,
    /// How long the command has between TERM and KILL when the lock is being lost [default: half of
    /// the time that is left, up to 10s]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) grace: Option<Duration>,
    /// Keep the lock for at least this long, even if the command ends sooner: so only one of many hosts
    /// runs a short job, although their clocks differ. At most max_ttl
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) at_least: Option<Duration>,
    /// Also hold the lock on NAME; repeat it for more. The command runs when all are held
    #[arg(long, value_name = "NAME", conflicts_with = "permits")]
    pub(crate) also: Vec<OsString>,
    /// Let this many run at a time, on all hosts together. Each holds one of the locks RESOURCE/0,
    /// RESOURCE/1 and so on
    #[arg(long, value_name = "NUMBER")]
    pub(crate) permits: Option<usize>,
    /// A description, which status and list show beside host, process and time
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// What to do if the lock is held elsewhere
    #[arg(long, value_name = "WHAT", default_value = "fail")]
    pub(crate) if_held: IfHeld,
    /// Do not say who holds the lock, neither while waiting for it nor with status 75
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// Say when the lock is taken and released, and what the client logs of its nodes
    #[arg(long, short, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// What to lock: any name
    pub(crate) resource: OsString,
    /// The command and its arguments; what follows its name is its own
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum IfHeld {
    /// Exit status 0, without a message
    Skip,
    /// Exit status 75
    Fail,
}
