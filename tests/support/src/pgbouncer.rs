//! A real PgBouncer in front of a [`Postgres`], reached by a socket in the server's directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::process::spawn_tied;
use super::{Postgres, eventually};

/// The variable that names the program.
const PROGRAM_ENV: &str = "QUORUMLOCK_PGBOUNCER";

/// The port only names the socket file. Nothing listens on TCP.
const PORT: u16 = 6543;

/// A PgBouncer process, which is killed on drop or when the test process exits.
pub struct PgBouncer {
    child: Child,
    dir: PathBuf,
}

impl PgBouncer {
    /// Starts a pooler with `size` server connections. `mode` is its `pool_mode`.
    pub fn start(server: &Postgres, mode: &str, size: usize) -> PgBouncer {
        let dir = server.dir().to_owned();
        let place = dir.display();
        let settings = format!(
            "[databases]\npostgres = host={place} user=postgres\n\
             [pgbouncer]\nlisten_port = {PORT}\nunix_socket_dir = {place}\nauth_type = any\n\
             pool_mode = {mode}\ndefault_pool_size = {size}\n\
             server_round_robin = 1\nserver_login_retry = 0\n"
        );
        let (file, log) = (dir.join("pgbouncer.ini"), dir.join("pgbouncer.log"));
        fs::write(&file, settings).expect("settings");
        let mut command = Command::new(program());
        // Set the user here. PgBouncer refuses to run as root, and if it changed its user itself with `-u`, the kernel
        // would clear the signal that kills it when the test process exits.
        let owner = fs::metadata(&dir).expect("the server's directory");
        command.uid(owner.uid());
        command.arg(&file).stdin(Stdio::null());
        command.stderr(fs::File::create(&log).expect("a log"));
        let child = spawn_tied(command).unwrap_or_else(|error| panic!("pgbouncer: {error}"));
        let pooler = PgBouncer { child, dir };
        let log = || fs::read_to_string(&log).unwrap_or_default();
        let up = eventually(Duration::from_secs(30), || log().contains("process up"));
        assert!(up, "PgBouncer did not come up:\n{}", log());
        pooler
    }

    /// The URL of the database `postgres`.
    pub fn url(&self) -> String {
        let dir = self.dir.display();
        format!("postgres:///postgres?host={dir}&port={PORT}&user=postgres")
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Finds PgBouncer through [`PROGRAM_ENV`], `PATH` or Debian's location, as scripts/lib.sh does.
fn program() -> PathBuf {
    if let Some(program) = std::env::var_os(PROGRAM_ENV).filter(|value| !value.is_empty()) {
        return program.into();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    let found = dirs
        .map(|dir| dir.join("pgbouncer"))
        .find(|it| it.is_file());
    found.unwrap_or_else(|| {
        panic!("these tests need PgBouncer: run scripts/test --complete, or set {PROGRAM_ENV} to the program")
    })
}
