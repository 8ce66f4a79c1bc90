//! The setting `client_name`, and the identity that follows from it.

use super::Settings;
use super::text::unquote;
use super::value::Value;
use crate::error::ConfigError;
use crate::proto::reports::{Identity, MAX_NAME, sanitize};

pub(super) fn check(name: &str) -> Result<(), ConfigError> {
    let name = unquote(name);
    let problem = if name.is_empty() {
        "is empty".to_owned()
    } else if name.len() > MAX_NAME {
        format!("is longer than {MAX_NAME} bytes")
    } else if sanitize(name, MAX_NAME) != name {
        "has a control character".to_owned()
    } else {
        return Ok(());
    };
    Err(ConfigError::new(
        problem,
        "write a short name, \"auto\" or \"off\"",
    ))
}

impl Settings {
    /// The name under which this process appears to operators, or `None` if it publishes nothing.
    pub(crate) fn identity(&self) -> Option<Identity> {
        let name = unquote(&self.given.client_name);
        // YAML turns a bare `off` into `false`, so all spellings of a switch count.
        let program = match bool::parse(name) {
            Ok(false) => return None,
            Err(_) if !name.eq_ignore_ascii_case("auto") => Some(name.to_owned()),
            _ => executable(),
        };
        let [host, program] =
            [host_name(), program].map(|name| name.unwrap_or_else(|| "unknown".into()));
        Some(Identity::new(&host, &program, std::process::id()))
    }
}

/// The crate `whoami` could tell, but its dependencies for the web can conflict with an older lock file.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn host_name() -> Option<String> {
    Some(rustix::system::uname().nodename().to_str().ok()?.to_owned())
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn host_name() -> Option<String> {
    ["COMPUTERNAME", "HOSTNAME"]
        .iter()
        .find_map(|name| std::env::var(name).ok())
}

/// The file name of the program. Its arguments are never published, since they may contain secrets.
fn executable() -> Option<String> {
    let path = std::env::current_exe().ok()?;
    Some(path.file_name()?.to_string_lossy().into_owned())
}
