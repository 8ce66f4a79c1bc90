//! Fuzz targets for the parsers of settings, also used by `tests/fuzz/`. Each accepts arbitrary bytes, and panics if an
//! invariant is violated.

use quorumlock::{Client, Config, ConfigError};

/// The password in the corpora. No message may contain it while it is in a password's position, however the surrounding
/// text is mutated.
const PASSWORD: &str = "hunter2";

/// Fuzzes the parser of configuration files.
pub fn config(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let assigned = [" = \"", "=\""].map(|sign| format!("password{sign}{PASSWORD}\""));
    let hides = assigned.iter().any(|text_of| text.contains(text_of));
    // If the password also occurs in another position, a message may legitimately show that copy.
    let once = text.matches(PASSWORD).count() == 1;
    let said = match Config::from_toml(text) {
        Ok(config) => usable(&config),
        Err(error) => shown(&error),
    };
    assert!(!(hides && once && said.contains(PASSWORD)), "{said}");
}

/// Fuzzes the parser of node URLs.
pub fn address(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let said = usable(&Config::new([text]));
    // Text between `//:` and `@` is always a password, except in the URL of a Unix socket, where it is part of the
    // path.
    let hides = text.split_once(':').is_some_and(|(scheme, rest)| {
        let unix = scheme.to_ascii_lowercase().ends_with("unix");
        !unix && rest.starts_with(&format!("//:{PASSWORD}@"))
    });
    let once = text.matches(PASSWORD).count() == 1;
    assert!(!(hides && once && said.contains(PASSWORD)), "{said}");
}

/// All text that the library prints about `config`, whether it is valid or not.
fn usable(config: &Config) -> String {
    let mut said = format!("{config:?}");
    match config.validate() {
        Ok(()) => {
            let rows = config.effective();
            said.push_str(&format!("{rows:?}"));
            said.push_str(&printed(config));
            // Settings that pass validation must yield a client.
            let client = Client::with_config(config.clone());
            assert!(client.is_ok(), "{:?}", client.err());
        }
        Err(error) => said.push_str(&shown(&error)),
    }
    said
}

/// Prints the settings as TOML, and asserts that they survive the round trip.
fn printed(config: &Config) -> String {
    let text = config.to_toml().expect("settings from text can be printed");
    let back = Config::from_toml(&text).and_then(|back| back.fingerprint());
    assert_eq!(back.ok(), config.fingerprint().ok(), "{text}");
    text
}

fn shown(error: &ConfigError) -> String {
    format!("{error} {error:?}")
}
