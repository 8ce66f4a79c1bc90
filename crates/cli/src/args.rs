//! The command-line arguments. Doc comments on clap items are the `--help` text.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{
    ArgGroup, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum, value_parser,
};
use clap_complete::Shell;
use quorumlock::Config;

use super::help;

/// Lists the global options after those of a subcommand. By default clap interleaves them.
const LAST: usize = 100;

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

impl Cli {
    /// Parses a command line, whose first word is the program.
    ///
    /// clap keeps the values of a global option from only one side of the subcommand. For `--node` that would change
    /// the quorum, so each side is parsed as an option of its own.
    pub(crate) fn from_words(
        words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        const NODE: &str = "node";
        let command = Cli::command().mut_arg(NODE, |node| node.global(false));
        let node = command
            .get_arguments()
            .find(|arg| arg.get_id() == NODE)
            .cloned();
        let command = command.mut_subcommands(|subcommand| subcommand.args(node.clone()));
        let matches = command.try_get_matches_from(words)?;
        let mut cli = Cli::from_arg_matches(&matches)?;
        let after = matches
            .subcommand()
            .and_then(|(_, matches)| matches.get_many(NODE));
        let after: Vec<String> = after.into_iter().flatten().cloned().collect();
        // A line may repeat the nodes that an alias has already given.
        cli.common.node.retain(|url| !after.contains(url));
        cli.common.node.extend(after);
        Ok(cli)
    }
}

#[derive(Args)]
pub(crate) struct Common {
    /// The configuration file
    #[arg(long, global = true, display_order = LAST, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Read only this table of the file, such as locks in a service's own settings
    #[arg(long, global = true, display_order = LAST, value_name = "TABLE")]
    pub(crate) section: Option<String>,
    /// A node's URL, instead of the configured ones. Repeat it for each node. Passwords are refused,
    /// since other users can read the command line
    #[arg(long, global = true, display_order = LAST, value_name = "URL")]
    pub(crate) node: Vec<String>,
    /// Print JSON
    #[arg(long, global = true, display_order = LAST)]
    pub(crate) json: bool,
}

// The option that selects the keys that a subcommand reads. This is not a doc comment, because clap would use a doc
// comment as the subcommand's description.
#[derive(Args)]
pub(crate) struct Keys {
    /// Use the bare name as the Redis key, as run --plain and other Redlock libraries do
    #[arg(long)]
    pub(crate) plain: bool,
}

#[derive(Subcommand)]
pub(crate) enum Action {
    Run(Box<Run>),
    /// Show who holds a lock, by quorum and on each node
    ///
    /// If the lock is free and permits of a semaphore with that name are held, it shows those.
    Status {
        resource: OsString,
        /// Show all permits of the semaphore RESOURCE, which has this many
        #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u16).range(1..=1_000))]
        permits: Option<u16>,
        #[command(flatten)]
        keys: Keys,
    },
    /// Print a line for each change of a lock's leader, until interrupted
    ///
    /// A leader is a holder with a label, as an exclusive `quorumlock run` is. Its term is its fencing token. A
    /// line says who leads, "nobody", or "cannot tell". With --json each line is one object.
    Watch {
        resource: OsString,
        #[command(flatten)]
        keys: Keys,
    },
    /// List the locks whose names begin with PREFIX, or all locks
    List {
        #[arg(default_value = "")]
        prefix: OsString,
        #[command(flatten)]
        keys: Keys,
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
        #[command(flatten)]
        keys: Keys,
    },
    /// List the marks of the scheduled jobs whose names begin with PREFIX, with their last runs
    Marks {
        #[arg(default_value = "")]
        prefix: OsString,
        #[command(flatten)]
        keys: Keys,
    },
    /// Delete the mark of a scheduled job, so that its next call runs
    ///
    /// It waits for the job's lock, and needs an answer from every node.
    Forget {
        /// The job's name. With --expired it is a prefix, and optional
        #[arg(required_unless_present = "expired")]
        resource: Option<OsString>,
        /// Delete the marks whose --expire-mark has passed. Only ZooKeeper keeps those
        #[arg(long)]
        expired: bool,
        #[command(flatten)]
        keys: Keys,
    },
    /// Check the nodes and the settings
    Check {
        /// End with 0 only if any one node may be restarted or replaced now. A yes takes five seconds
        #[arg(long)]
        restart: bool,
        /// How long --restart waits for a yes
        #[arg(long, value_name = "DURATION", value_parser = duration, requires = "restart")]
        wait: Option<Duration>,
        /// Measure the nodes' clock rates for 10s or DURATION, and say whether drift.factor covers them
        #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with_all = ["restart", "wait"])]
        #[arg(num_args = 0..=1, default_missing_value = "10s")]
        drift: Option<Duration>,
    },
    /// Print every effective setting, and where it comes from
    Config {
        /// Print a config file that reads back to the same settings, without passwords
        #[arg(long)]
        toml: bool,
    },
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
/// The lock is extended until the command and all its descendants have exited, and is then released. If the lock is
/// about to be lost, they get TERM, and KILL before its validity ends. Only processes in a session of their own, such
/// as daemons and `su -c`, are left alone.
///
/// Signals are passed on to all of them: TERM, INT, HUP, QUIT, USR1, USR2, WINCH, TSTP and CONT. A signal that arrives
/// while waiting for the lock ends the wait. For daemons, --signal-main changes both rules.
/// After Ctrl-C, quorumlock itself dies by SIGINT, so that a calling script ends too.
/// Ctrl-Z also stops the extension of the lock: a command that is stopped for longer than the TTL is killed.
///
/// The command gets its arguments as they are, without a shell in between, unless -c is given.
#[derive(Args)]
#[command(after_long_help = help::text(help::RUN))]
#[command(group = ArgGroup::new("job").conflicts_with_all(["permits", "shared", "at_least"]))]
pub(crate) struct Run {
    /// How long the lock lasts unless it is extended [default: 10s, or as configured]
    #[arg(long, value_name = "DURATION")]
    pub(crate) ttl: Option<String>,
    /// How long to wait for the lock: a duration, or "forever" [default: 30s, or as configured; 0s
    /// with --if-held skip and with --at-least, unless --attempts is given]
    #[arg(long, value_name = "DURATION")]
    wait: Option<String>,
    /// How often to try for the lock within the wait: a number, or "unlimited" [default: retry.attempts as
    /// configured; unlimited for a scheduled job]
    #[arg(long, value_name = "NUMBER", conflicts_with = "nonblock")]
    pub(crate) attempts: Option<String>,
    /// Do not wait for the lock, as with flock: the same as --wait 0s
    #[arg(long, short, alias = "nonblocking", alias = "nb", conflicts_with_all = ["wait", "timeout"])]
    nonblock: bool,
    /// Like --wait, but a number without a unit means seconds, as with flock
    #[arg(long, short = 'w', value_name = "SECONDS", conflicts_with = "wait")]
    timeout: Option<String>,
    /// Take the lock as a reader, together with other users of --shared (Redis and Valkey only)
    #[arg(long, short)]
    pub(crate) shared: bool,
    /// Take the lock exclusively, which is the default, as with flock
    #[arg(long, short = 'x', short_alias = 'e', overrides_with = "shared")]
    exclusive: bool,
    /// Use the bare name as the Redis key, and so share the lock with redsync, node-redlock, redis-py
    /// and rslock. It does not exclude a run without this option
    #[arg(long)]
    pub(crate) plain: bool,
    /// How long the command has between TERM and KILL when the lock is being lost, or when the main
    /// process has ended under --signal-main [default: about 0.3 times the TTL, up to 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) grace: Option<Duration>,
    /// Signal only the command's main process, for a daemon that manages its workers. The other processes
    /// get TERM once it has ended, and KILL after --grace. With -c, start the daemon with exec.
    /// HUP, USR1 and USR2 do not end the wait for the lock
    #[arg(long)]
    pub(crate) signal_main: bool,
    /// Keep the lock for at least this long, even if the command ends sooner: so only one of many hosts
    /// runs a short job, although their clocks differ. Above max_ttl see --long-leases
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) at_least: Option<Duration>,
    /// Allow leases above max_ttl where restarted Redis nodes wait, and accept a second holder if nodes lose their data.
    /// Without it, a longer --ttl is held by extending leases of max_ttl, and a longer --at-least is refused
    #[arg(long)]
    pub(crate) long_leases: bool,
    /// Run the command once per PERIOD across all hosts, and end with 0 if it has already run. A run
    /// counts only if it succeeds: otherwise a host that is still waiting (--wait) takes over
    #[arg(long, value_name = "PERIOD", value_parser = duration, group = "job")]
    pub(crate) once_per: Option<Duration>,
    /// Like --once-per, but once for each scheduled time of a crontab expression, such as '0 3 * * 1-5'. Each call,
    /// including a manual retry, counts for the latest such time
    #[arg(long, value_name = "EXPRESSION", group = "job")]
    pub(crate) schedule: Option<String>,
    /// The time zone of --schedule, such as Europe/Berlin [default: that of this host]
    #[arg(long, value_name = "ZONE", requires = "schedule")]
    #[arg(conflicts_with_all = ["once_per", "once_for"])]
    pub(crate) time_zone: Option<String>,
    /// How early a call may be and still count for the next time of --schedule. Limited to a quarter of the interval
    /// since the previous time [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "schedule")]
    #[arg(conflicts_with_all = ["once_per", "once_for"])]
    pub(crate) early: Option<Duration>,
    /// Like --once-per, but once for this scheduled time (RFC 3339), unless a later one has run
    #[arg(long, value_name = "TIME", group = "job")]
    pub(crate) once_for: Option<String>,
    /// Count a scheduled job's run before it starts, so that it is never repeated
    #[arg(long, requires = "job")]
    pub(crate) mark_first: bool,
    /// Let the store drop a scheduled job's mark this long after the run [default: never]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "job")]
    pub(crate) expire_mark: Option<Duration>,
    /// Also hold the lock on NAME; repeat it for more. The command runs when all are held. Scheduled jobs that must
    /// not overlap each have their own RESOURCE, and share a NAME
    #[arg(long, value_name = "NAME", conflicts_with = "permits")]
    pub(crate) also: Vec<OsString>,
    /// Let this many run at a time, on all hosts together. Each holds one of the locks RESOURCE/0,
    /// RESOURCE/1 and so on
    #[arg(long, value_name = "NUMBER")]
    pub(crate) permits: Option<usize>,
    /// A description, which status and list show beside host, process and time
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// What to do if the lock is held elsewhere [default: fail; for a scheduled job, skip after the wait]
    #[arg(long, value_name = "WHAT")]
    pub(crate) if_held: Option<IfHeld>,
    /// The exit status if the lock is held elsewhere, as with flock. With 0 there is no message [default: 75]
    #[arg(long, short = 'E', value_name = "NUMBER", conflicts_with = "if_held")]
    pub(crate) conflict_exit_code: Option<u8>,
    /// Do not say who holds the lock, neither while waiting for it nor with status 75, and report
    /// no skip of a scheduled job except for a mark in the future
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// Say when the lock is taken and released, why a job is skipped, and what the client logs of its nodes
    #[arg(long, short, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Run this line with $SHELL -c (or /bin/sh) in place of COMMAND, as with flock
    #[arg(
        long = "command",
        short = 'c',
        value_name = "LINE",
        conflicts_with = "command"
    )]
    shell_line: Option<OsString>,
    /// What to lock: any name
    pub(crate) resource: OsString,
    /// The command and its arguments. Options after the command's name are passed to it
    #[arg(
        trailing_var_arg = true,
        required_unless_present = "shell_line",
        value_name = "COMMAND"
    )]
    command: Vec<OsString>,
}

/// A value from the command line that replaces a setting.
pub(crate) struct Override {
    pub(crate) flag: &'static str,
    pub(crate) setting: &'static str,
    /// `None` if the flag is not given.
    pub(crate) value: Option<String>,
}

impl Override {
    fn new(flag: &'static str, setting: &'static str, value: Option<String>) -> Self {
        Override {
            flag,
            setting,
            value,
        }
    }

    /// For a flag that can only turn its setting on.
    fn switch(flag: &'static str, setting: &'static str, is_given: bool) -> Self {
        Override::new(flag, setting, is_given.then(|| "true".to_owned()))
    }
}

impl Keys {
    pub(crate) fn overrides(&self) -> Vec<Override> {
        vec![Override::switch("--plain", "plain_keys", self.plain)]
    }
}

impl Run {
    pub(crate) fn overrides(&self) -> Vec<Override> {
        vec![
            Override::new("--ttl", "ttl", self.ttl.clone()),
            Override::new("--wait", "wait", self.wait()),
            Override::new("--attempts", "retry.attempts", self.attempts.clone()),
            Override::switch("--plain", "plain_keys", self.plain),
            Override::switch("--long-leases", "long_leases", self.long_leases),
            // The child cannot extend the lock itself, so extension is always automatic.
            Override::switch("run", "auto_extend", true),
        ]
    }

    /// The value for the `wait` setting, from `--nonblock`, `--timeout` or `--wait`.
    pub(crate) fn wait(&self) -> Option<String> {
        let seconds = |text: &String| match text.parse::<f64>() {
            Ok(_) => format!("{text}s"),
            Err(_) => text.clone(),
        };
        let at_once = self.nonblock.then(|| "0s".to_owned());
        at_once
            .or(self.timeout.as_ref().map(seconds))
            .or(self.wait.clone())
    }

    /// Whether the command exits with 0, instead of failing, if another client holds the lock for the whole wait.
    pub(crate) fn skips_if_held(&self) -> bool {
        match (self.if_held, self.conflict_exit_code) {
            (Some(choice), _) => choice == IfHeld::Skip,
            (None, Some(status)) => status == 0,
            (None, None) => self.is_scheduled(),
        }
    }

    /// Whether the command is a scheduled job, which runs once for each tick (scheduled time) across all hosts.
    pub(crate) fn is_scheduled(&self) -> bool {
        self.once_per.is_some() || self.once_for.is_some() || self.schedule.is_some()
    }

    /// The program to run, and its arguments.
    pub(crate) fn command(&self) -> Vec<OsString> {
        let Some(line) = &self.shell_line else {
            return self.command.clone();
        };
        let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
        vec![
            shell.unwrap_or_else(|| "/bin/sh".into()),
            "-c".into(),
            line.clone(),
        ]
    }
}

/// Parses a duration with the same syntax as the settings. clap adds the flag and the value to the error message.
fn duration(text: &str) -> Result<Duration, String> {
    Config::parse_duration(text).map_err(|error| format!("{}; {}", error.problem(), error.remedy()))
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum IfHeld {
    /// Exit status 0, without a message
    Skip,
    /// Exit status 75
    Fail,
}
