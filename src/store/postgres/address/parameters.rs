//! libpq's parameters, and where they come from: the connection string, then the service file, then
//! the environment.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::str::FromStr;

use crate::error::ConfigError;

/// Looks up an environment variable. Tests pass their own.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Each parameter, with the variable that gives its default, if it has one.
const PARAMETERS: &[(&str, &str)] = &[
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("service", "PGSERVICE"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("fallback_application_name", ""),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("keepalives", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("keepalives_count", ""),
    ("tcp_user_timeout", ""),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslsni", "PGSSLSNI"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("gssencmode", "PGGSSENCMODE"),
    ("min_protocol_version", "PGMINPROTOCOLVERSION"),
    ("replication", ""),
    // This parameter is quorumlock's own. It declares the mode of a connection pooler in front of the server.
    ("pool_mode", ""),
    // These are quorumlock's TLS parameters, which the URLs of all stores accept.
    ("ca_file", ""),
    ("cert_file", ""),
    ("key_file", ""),
    ("tls_verify", ""),
    // sqlx adds this parameter for its own connections. It is ignored.
    ("statement-cache-capacity", ""),
    // These are accepted but have no effect: lock names are bytes, servers no longer compress, GSSAPI is not used, and
    // the protocol is 3.0.
    ("client_encoding", ""),
    ("sslcompression", ""),
    ("krbsrvname", ""),
    ("gsslib", ""),
    ("gssdelegation", ""),
    ("max_protocol_version", ""),
];

/// libpq's parameters that cannot be honoured, each with its variable and an alternative. Most of them restrict which
/// servers the client trusts, so ignoring them would be unsafe.
const UNSUPPORTED: &[(&str, &str, &str)] = &[
    (
        "require_auth",
        "PGREQUIREAUTH",
        "channel_binding=require also rules out all methods but SCRAM",
    ),
    (
        "requirepeer",
        "PGREQUIREPEER",
        "protect the socket's directory instead",
    ),
    (
        "sslcrldir",
        "PGSSLCRLDIR",
        "join the lists in one file, and name it in sslcrl",
    ),
    ("sslpassword", "", "decrypt the key with `openssl pkey`"),
    ("sslkeylogfile", "", "session keys are never logged"),
];

/// Parameters that may not be empty. libpq also rejects an empty value. An empty value overrides the environment, so
/// falling back to the default could disable a protection that a `PG*` variable requires.
const NEVER_EMPTY: [&str; 9] = [
    "sslmode",
    "channel_binding",
    "gssencmode",
    "sslnegotiation",
    "sslcertmode",
    "ca_file",
    "cert_file",
    "key_file",
    "tls_verify",
];

pub(super) fn is_known(key: &str) -> bool {
    PARAMETERS.iter().any(|(name, _)| *name == key)
}

/// The parameters that are set.
#[derive(Default)]
pub(super) struct Parameters(BTreeMap<&'static str, Value>);

struct Value {
    text: String,
    /// The environment variable that the value came from, for errors.
    variable: Option<&'static str>,
}

impl Parameters {
    /// Sets a parameter. If `key` is unknown and `hidden` is given, the error shows `hidden` instead of the key, which
    /// may be part of a password.
    pub(super) fn set(
        &mut self,
        key: &str,
        text: String,
        hidden: Option<&str>,
    ) -> Result<(), ConfigError> {
        let (key, text) = match (key, &*text) {
            // libpq's old spelling.
            ("requiressl", "1") => ("sslmode", "require".to_owned()),
            ("requiressl", "0") => ("sslmode", "prefer".to_owned()),
            // libpq reads `ssl=true` as `sslmode=require`, and node-postgres also accepts `ssl=false`. Neither form may
            // weaken an `sslmode` that is already set.
            ("ssl", "true") if matches!(self.get("sslmode"), Some("verify-ca" | "verify-full")) => {
                return Ok(());
            }
            ("ssl", "true") => ("sslmode", "require".to_owned()),
            ("ssl", "false") if self.0.contains_key("sslmode") => return Ok(()),
            ("ssl", "false") => ("sslmode", "disable".to_owned()),
            // sqlx's spellings.
            ("ssl-mode", _) => ("sslmode", text),
            ("ssl-root-cert" | "ssl-ca", _) => ("sslrootcert", text),
            ("ssl-cert", _) => ("sslcert", text),
            ("ssl-key", _) => ("sslkey", text),
            // Prisma's parameter, which Supabase puts into its URLs.
            ("pgbouncer", "true") => ("pool_mode", "transaction".to_owned()),
            // tokio-postgres's spelling.
            ("keepalives_retries", _) => ("keepalives_count", text),
            _ => (key, text),
        };
        let Some((name, _)) = PARAMETERS.iter().find(|(name, _)| *name == key) else {
            return Err(unknown(key, hidden));
        };
        let variable = None;
        self.0.insert(name, Value { text, variable });
        Ok(())
    }

    /// Fills in unset parameters, first from the service file and then from the environment.
    pub(super) fn add_defaults(&mut self, environment: Environment<'_>) -> Result<(), ConfigError> {
        let service = self.get("service").map(str::to_owned);
        if let Some(service) = service.or_else(|| environment("PGSERVICE")) {
            for (name, value) in read_service(&service, environment)?.0 {
                self.0.entry(name).or_insert(value);
            }
        }
        for (name, variable) in PARAMETERS.iter().filter(|(_, it)| !it.is_empty()) {
            if let Some(text) = environment(variable) {
                let variable = Some(*variable);
                self.0.entry(name).or_insert(Value { text, variable });
            }
        }
        if let Some(key) = NEVER_EMPTY.iter().find(|key| self.is_empty(key)) {
            let remedy = "give it a value, or leave it out; a variable in a template may be unset";
            return Err(self.invalid(key, "is empty", remedy));
        }
        if self.get("sslmode").is_none() && environment("PGREQUIRESSL").as_deref() == Some("1") {
            self.set("sslmode", "require".to_owned(), None)?;
        }
        let is_set = |variable: &str| !variable.is_empty() && environment(variable).is_some();
        match UNSUPPORTED.iter().find(|(_, variable, _)| is_set(variable)) {
            Some((_, variable, instead)) => Err(ConfigError::new(
                format!("the environment variable {variable} is not supported"),
                format!("unset it; {instead}"),
            )),
            None => Ok(()),
        }
    }

    /// A parameter's value. An empty value gives `None`, but still overrides the environment.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key)?;
        Some(&*value.text).filter(|text| !text.is_empty())
    }

    /// Whether the parameter is set to the empty string.
    pub(super) fn is_empty(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(|value| value.text.is_empty())
    }

    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.get(key).map(str::to_owned)
    }

    /// The items of a comma-separated list. Empty items stand for the default.
    pub(super) fn list(&self, key: &str) -> Vec<&str> {
        self.get(key)
            .map_or(Vec::new(), |it| it.split(',').collect())
    }

    pub(super) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, ConfigError> {
        let number = self.get(key).map(|text| text.trim().parse()).transpose();
        number.map_err(|_| self.invalid(key, "is not a whole number", "correct it"))
    }

    /// Reads a parameter whose value must be one of the words in `choices`, and returns the value paired with that
    /// word.
    pub(super) fn choice<T: Copy>(
        &self,
        key: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, ConfigError> {
        let Some(text) = self.get(key) else {
            return Ok(None);
        };
        if let Some((_, meaning)) = choices.iter().find(|(word, _)| *word == text) {
            return Ok(Some(*meaning));
        }
        let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
        let remedy = format!("write one of: {}", words.join(", "));
        Err(self.invalid(key, "has a value that is not supported", &remedy))
    }

    /// An error that names the parameter and where it came from, but not its value.
    pub(super) fn invalid(&self, key: &str, problem: &str, remedy: &str) -> ConfigError {
        let variable = self.0.get(key).and_then(|value| value.variable);
        let from = variable.map_or(String::new(), |variable| format!(" (from {variable})"));
        ConfigError::new(
            format!("the PostgreSQL parameter `{key}`{from} {problem}"),
            remedy,
        )
    }
}

fn unknown(key: &str, hidden: Option<&str>) -> ConfigError {
    if let Some((name, _, instead)) = UNSUPPORTED.iter().find(|(name, ..)| *name == key) {
        let problem = format!("the PostgreSQL parameter `{name}` is not supported");
        return ConfigError::new(problem, format!("remove it; {instead}"));
    }
    let is_word = key.len() <= 40
        && key
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "_-[]".contains(it));
    let problem = match hidden.or((!is_word).then_some("a parameter")) {
        Some(hidden) => format!("{hidden} in the PostgreSQL connection string is unknown"),
        None => format!("unknown parameter `{key}` in the PostgreSQL connection string"),
    };
    let lower = key.to_ascii_lowercase();
    let mut names = PARAMETERS.iter().map(|(name, _)| name);
    let remedy = match names.find(|name| strsim::damerau_levenshtein(name, &lower) <= 1) {
        Some(name) => format!("write `{name}`"),
        None if matches!(key, "schema" | "currentSchema" | "search_path") => {
            "write options=-csearch_path%3Dyour_schema".to_owned()
        }
        None if key.starts_with("options[") => "write options=-cname%3Dvalue".to_owned(),
        None => "remove it; the parameters are those of psql".to_owned(),
    };
    ConfigError::new(problem, remedy)
}

/// The path of one of libpq's per-user files. On Unix it is the name `unix` in the home directory, and on Windows the
/// name `windows` in `%APPDATA%\postgresql`.
pub(super) fn user_file(
    environment: Environment<'_>,
    unix: &str,
    windows: &str,
) -> Option<PathBuf> {
    if cfg!(windows) {
        return Some(
            PathBuf::from(environment("APPDATA")?)
                .join("postgresql")
                .join(windows),
        );
    }
    let home = environment("HOME").map(PathBuf::from);
    Some(home.or_else(std::env::home_dir)?.join(unix))
}

/// Reads the section `[service]` of the user's service file, or else of the system-wide service file.
fn read_service(service: &str, environment: Environment<'_>) -> Result<Parameters, ConfigError> {
    let own = environment("PGSERVICEFILE").map(PathBuf::from);
    let own = own.or_else(|| user_file(environment, ".pg_service.conf", ".pg_service.conf"));
    let system = environment("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".to_owned());
    let system = PathBuf::from(system).join("pg_service.conf");
    let heading = format!("[{service}]");
    for file in own.into_iter().chain([system]) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let mut lines = text.lines().map(str::trim);
        if !lines.any(|line| line.starts_with(&heading)) {
            continue;
        }
        let mut parameters = Parameters::default();
        let section = lines.take_while(|line| !line.starts_with('['));
        for line in section.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let Some((key, value)) = line.split_once('=') else {
                let problem = format!("a line of the service in {} has no =", file.display());
                return Err(ConfigError::new(problem, "write key=value"));
            };
            // As in libpq, the first line for a key counts.
            if !parameters.0.contains_key(key) {
                parameters.set(key, value.to_owned(), None)?;
            }
        }
        return Ok(parameters);
    }
    Err(ConfigError::new(
        "the PostgreSQL service that `service` or PGSERVICE names is not defined",
        "define it in ~/.pg_service.conf, or in the file that PGSERVICEFILE names",
    ))
}
