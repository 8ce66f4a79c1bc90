//! A real PostgreSQL server in a directory of its own, reached by a socket in that directory.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tempfile::TempDir;

use super::clock::ServerClock;
use super::eventually;
use super::ports::ReservedPort;
use super::process::{send_signal, spawn_tied};

const START_LIMIT: Duration = Duration::from_secs(30);
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// The variable that names the directory of `initdb` and `postgres`.
const BIN_ENV: &str = "QUORUMLOCK_POSTGRES_BIN";

/// A PostgreSQL server, which is killed on drop or when the test process exits.
pub struct Postgres {
    dir: TempDir,
    program: PathBuf,
    account: Account,
    child: Mutex<Option<Child>>,
    /// The TCP port, if the server uses TLS. PostgreSQL speaks TLS only over TCP.
    port: Option<ReservedPort>,
}

impl Postgres {
    /// The server that the tests of this process share. It starts on first use, and stops with its last reference.
    pub fn shared() -> Arc<Postgres> {
        static SHARED: Mutex<Weak<Postgres>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().unwrap_or_else(|| {
            let server = Arc::new(Postgres::start());
            *shared = Arc::downgrade(&server);
            server
        })
    }

    /// A new server with nothing in it. Panics with its log if it does not come up.
    pub fn start() -> Postgres {
        Postgres::with(None, false)
    }

    /// Starts a server that listens on a port, without TLS.
    pub fn on_tcp() -> Postgres {
        Postgres::with(None, true)
    }

    /// Starts a server that uses TLS with this certificate and key.
    pub fn secure(certificate: &Path, key: &Path) -> Postgres {
        Postgres::with(Some([certificate, key]), true)
    }

    fn with(tls: Option<[&Path; 2]>, on_tcp: bool) -> Postgres {
        let bin = programs();
        let dir = tempfile::Builder::new()
            .prefix("pg")
            .tempdir()
            .expect("a directory");
        let account = Account::fit(dir.path());
        account.make_data(&bin.join("initdb"), dir.path());
        let server = Postgres {
            dir,
            program: bin.join("postgres"),
            account,
            child: Mutex::default(),
            port: on_tcp.then(|| ReservedPort::any().expect("a port")),
        };
        // These settings go into the file and not on the command line, so that `ALTER SYSTEM` can change them.
        let settings = server.dir.path().join("data/postgresql.conf");
        let ssl = tls.map_or("off", |_| "on");
        fs::write(
            settings,
            format!("fsync = off\nsynchronous_commit = off\nssl = {ssl}\nmax_connections = 100\nshared_buffers = 16MB\n"),
        )
        .expect("the server's settings");
        for (file, name) in tls.into_iter().flatten().zip(["server.crt", "server.key"]) {
            server
                .account
                .take(file, &server.dir.path().join("data").join(name));
        }
        server.launch(None);
        server
    }

    fn launch(&self, clock: Option<&ServerClock>) {
        let mut postgres = self.account.command(&self.program, self.dir.path());
        postgres.envs(clock.into_iter().flat_map(ServerClock::variables));
        postgres.args(["-D", "data", "-k"]).arg(self.dir.path());
        for setting in [
            "listen_addresses=",
            "full_page_writes=off",
            // With this setting, the server leaves nothing behind outside its directory.
            "dynamic_shared_memory_type=mmap",
        ] {
            postgres.args(["-c", setting]);
        }
        if let Some(port) = &self.port {
            let port = port.number();
            postgres.args(["-c", "listen_addresses=127.0.0.1"]);
            postgres.arg("-c").arg(format!("port={port}"));
        }
        let mut log = fs::File::options();
        let log = log.create(true).append(true);
        let log = log.open(self.dir.path().join("log")).expect("a log");
        postgres.stdin(Stdio::null()).stdout(Stdio::null());
        postgres.stderr(log);
        let child = spawn_tied(postgres).unwrap_or_else(|error| panic!("postgres: {error}"));
        *self.child() = Some(child);
        let up = eventually(START_LIMIT, || self.is_up());
        assert!(up, "PostgreSQL did not come up:\n{}", self.log());
    }

    fn child(&self) -> MutexGuard<'_, Option<Child>> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the server as a crash would. Data that was committed to disk survives.
    pub fn kill(&self) {
        self.resume();
        if let Some(mut child) = self.child().take() {
            // SIGQUIT is PostgreSQL's immediate shutdown, with no checkpoint and no waiting for sessions. Unlike
            // SIGKILL, it also ends the server's child processes and frees its shared memory.
            let _ = send_signal(child.id(), libc::SIGQUIT);
            if !eventually(STOP_LIMIT, || !matches!(child.try_wait(), Ok(None))) {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }

    /// Kills the server if it runs, and starts it with the data that it had.
    pub fn restart(&self) {
        self.kill();
        self.launch(None);
    }

    /// Restarts the server on a clock that the test can step.
    pub fn restart_on(&self, clock: &ServerClock) {
        self.kill();
        self.launch(Some(clock));
    }

    /// Stalls the server and all its sessions by SIGSTOP. Its kernel still accepts connections.
    pub fn pause(&self) {
        self.signal(libc::SIGSTOP);
    }

    /// Lets a paused server go on.
    pub fn resume(&self) {
        self.signal(libc::SIGCONT);
    }

    fn signal(&self, signal: i32) {
        if let Some(child) = self.child().as_ref() {
            let server = child.id();
            // Signal the postmaster first, so that it starts no more sessions.
            for pid in std::iter::once(server).chain(children(server)) {
                let _ = send_signal(pid, signal);
            }
        }
    }

    /// The path of the PostgreSQL client program `name`.
    fn client(&self, name: &str) -> PathBuf {
        let server = fs::canonicalize(&self.program).expect("the server's program");
        let beside = server.with_file_name(name);
        if beside.is_file() {
            beside
        } else {
            name.into()
        }
    }

    /// `psql`, without the caller's `PG*` variables, locale and files.
    fn psql_command(&self) -> Command {
        let mut psql = Account(None).command(&self.client("psql"), self.dir());
        psql.env("HOME", self.dir());
        psql
    }

    /// Whether `psql` logs in with this connection string.
    pub fn psql_connects(&self, connection: &str) -> bool {
        let psql = self
            .psql_command()
            .args(["-Xwc", "SELECT", connection])
            .output();
        psql.unwrap_or_else(|error| panic!("psql: {error}"))
            .status
            .success()
    }

    /// Starts a standby that streams from this server.
    pub fn standby(&self) -> Postgres {
        let dir = tempfile::Builder::new()
            .prefix("pg")
            .tempdir()
            .expect("a directory");
        let account = Account::fit(dir.path());
        let mut backup = account.command(&self.client("pg_basebackup"), dir.path());
        backup.args(["-D", "data", "-RN", "-c", "fast", "-U", "postgres", "-h"]);
        let done = backup.arg(self.dir()).output().expect("pg_basebackup");
        assert!(
            done.status.success(),
            "{}",
            String::from_utf8_lossy(&done.stderr)
        );
        let standby = Postgres {
            dir,
            program: self.program.clone(),
            account,
            child: Mutex::default(),
            port: None,
        };
        standby.launch(None);
        standby
    }

    /// Runs SQL with `psql`, and returns its output: unaligned values, one row per line.
    pub fn psql(&self, sql: &str) -> String {
        let mut psql = self.psql_command();
        psql.args([
            "-X",
            "-qAt",
            "-v",
            "ON_ERROR_STOP=1",
            "-U",
            "postgres",
            "-h",
        ]);
        let port = self.port.as_ref().map_or(5432, ReservedPort::number);
        let psql = psql.arg(self.dir.path()).args(["-p", &port.to_string()]);
        let psql = psql.args(["-c", sql]).output();
        let psql = psql.unwrap_or_else(|error| panic!("psql: {error}"));
        let errors = String::from_utf8_lossy(&psql.stderr);
        assert!(psql.status.success(), "{sql}: {errors}");
        String::from_utf8_lossy(&psql.stdout).trim().to_owned()
    }

    /// The port of a server that listens on one.
    pub fn port(&self) -> u16 {
        self.port.as_ref().expect("a server with a port").number()
    }

    /// The URL of `database` on this server.
    pub fn url(&self, database: &str) -> String {
        let dir = self.dir.path().display();
        format!("postgres:///{database}?host={dir}&user=postgres")
    }

    /// The directory with the server's socket and data.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A key-value connection string for `database` on this server.
    pub fn config(&self, database: &str) -> String {
        let dir = self.dir.path().display();
        format!("host={dir} user=postgres dbname={database}")
    }

    /// What the server has written to its log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Whether the pid file says that the server accepts connections. Panics with the log if the server has exited.
    fn is_up(&self) -> bool {
        let ended = |child: &mut Child| !matches!(child.try_wait(), Ok(None));
        if self.child().as_mut().is_none_or(ended) {
            panic!("PostgreSQL ended at once:\n{}", self.log());
        }
        let lines = fs::read_to_string(self.dir.path().join("data/postmaster.pid"));
        lines.is_ok_and(|lines| lines.lines().any(|line| line.trim() == "ready"))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The processes that a process has started.
fn children(parent: u32) -> Vec<u32> {
    let is_child = |pid: &u32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let parts = stat
            .rsplit_once(')')
            .map(|(_, rest)| rest.split_whitespace());
        parts.and_then(|mut parts| parts.nth(1)?.parse().ok()) == Some(parent)
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(is_child).collect()
}

/// The user and group that run the server, if they differ from this process's. They differ under root, because
/// PostgreSQL refuses to run as root.
struct Account(Option<(u32, u32)>);

impl Account {
    /// Chooses the current user. For root, chooses an unprivileged account and makes it the owner of `dir`.
    fn fit(dir: &Path) -> Account {
        let owner = fs::metadata(dir).expect("our directory");
        if owner.uid() != 0 {
            return Account(None);
        }
        let users = fs::read_to_string("/etc/passwd").expect("the list of users");
        let ids = ["nobody", "postgres"].iter().find_map(|name| {
            let line = users
                .lines()
                .find(|line| line.split(':').next() == Some(name))?;
            let mut fields = line.split(':').skip(2);
            Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
        });
        let (user, group) = ids.expect("an account `nobody` or `postgres` to run PostgreSQL as");
        chown(dir, Some(user), Some(group)).expect("the directory for another user");
        Account(Some((user, group)))
    }

    /// Copies a file, and makes the copy readable by this account only.
    fn take(&self, from: &Path, to: &Path) {
        fs::copy(from, to).expect("a copy");
        fs::set_permissions(to, fs::Permissions::from_mode(0o600)).expect("its permissions");
        if let Some((user, group)) = self.0 {
            chown(to, Some(user), Some(group)).expect("its owner");
        }
    }

    /// Creates a data directory in `dir`. If an earlier test has cached one, copies it, which is ten times faster.
    fn make_data(&self, initdb: &Path, dir: &Path) {
        let run = |args: &[&str]| {
            let done = self.command(initdb, dir).args(args).output();
            let done = done.unwrap_or_else(|error| panic!("initdb: {error}"));
            let said = String::from_utf8_lossy(&done.stderr);
            assert!(done.status.success(), "initdb in {dir:?}: {said}");
            done.stdout
        };
        let copy = |from: &Path, to: &Path| {
            let copied = Command::new("cp").arg("-a").args([from, to]).status();
            copied.is_ok_and(|status| status.success())
        };
        // The result of initdb is cached in Cargo's target directory, which is recognised by its `CACHEDIR.TAG` file.
        let program = std::env::current_exe().unwrap_or_default();
        let mut above = program.ancestors();
        let target = above.find(|dir| dir.join("CACHEDIR.TAG").is_file());
        let shared = target.map(|target| target.join("tmp"));
        let shared = shared.filter(|dir| std::fs::create_dir_all(dir).is_ok());
        let version = run(&["--version"]);
        let version =
            String::from_utf8_lossy(&version).replace(|c: char| !c.is_alphanumeric(), "-");
        let made = shared.as_ref().map(|shared| shared.join(version));
        if made
            .as_ref()
            .is_some_and(|made| made.is_dir() && copy(made, &dir.join("data")))
        {
            return;
        }
        run(&[
            "--username=postgres",
            "--auth=trust",
            "--encoding=UTF8",
            "--locale=C",
            "--no-sync",
            "--pgdata=data",
        ]);
        if let (Some(shared), Some(made)) = (shared, made) {
            // The rename publishes the cache atomically. If several tests race, the first wins.
            let part = tempfile::tempdir_in(shared).expect("a directory");
            if copy(&dir.join("data"), &part.path().join("data")) {
                let _ = fs::rename(part.path().join("data"), made);
            }
        }
    }

    fn command(&self, program: &Path, dir: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(dir).env_clear();
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("LC_ALL", "C").env("TZ", "UTC");
        if let Some((user, group)) = self.0 {
            command.uid(user).gid(group);
        }
        command
    }
}

/// Finds the directory of `initdb` and `postgres` through [`BIN_ENV`], `PATH`, the usual package locations or
/// `pg_config`, in this order, as scripts/lib.sh does.
fn programs() -> PathBuf {
    let complete = |dir: &PathBuf| dir.join("initdb").is_file() && dir.join("postgres").is_file();
    if let Some(dir) = std::env::var_os(BIN_ENV).filter(|value| !value.is_empty()) {
        let dir = PathBuf::from(dir);
        assert!(
            complete(&dir),
            "{BIN_ENV}={} holds no initdb and postgres",
            dir.display()
        );
        return dir;
    }
    let path: OsString = std::env::var_os("PATH").unwrap_or_default();
    let mut places: Vec<PathBuf> = std::env::split_paths(&path).collect();
    places.extend(versions("/usr/lib/postgresql", "", "bin"));
    places.extend(versions("/usr", "pgsql-", "bin"));
    places.extend(versions("/usr/libexec", "postgresql", ""));
    places.extend(versions("/opt/homebrew/opt", "postgresql", "bin"));
    places.extend(versions("/usr/local/opt", "postgresql", "bin"));
    if let Ok(told) = Command::new("pg_config").arg("--bindir").output() {
        places.push(String::from_utf8_lossy(&told.stdout).trim().into());
    }
    places.into_iter().find(complete).unwrap_or_else(|| {
        panic!(
            "these tests need PostgreSQL: neither PATH nor the usual places hold initdb and \
             postgres. Run scripts/test --complete, or set {BIN_ENV} to their directory"
        )
    })
}

/// The paths `<parent>/<prefix>*/<inner>` for all matching directories, with the newest version first.
fn versions(parent: &str, prefix: &str, inner: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path().join(inner))
        .collect();
    found.sort();
    found.reverse();
    found
}
