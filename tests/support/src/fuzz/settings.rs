//! What reads the settings of others: one function for each kind. Each takes any bytes at all, and
//! panics where a promise is broken. `tests/fuzz/` has it, too.

use quorumlock::{Client, Config, ConfigError};

/// A password of the corpora. Whatever becomes of the text around it, as long as it stands where a
/// password does, no message may have it.
const PASSWORD: &str = "hunter2";

/// A configuration file.
pub fn config(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let assigned = [" = \"", "=\""].map(|sign| format!("password{sign}{PASSWORD}\""));
    let hides = assigned.iter().any(|text_of| text.contains(text_of));
    // Where it stands at other places, too, nobody can tell what it is.
    let once = text.matches(PASSWORD).count() == 1;
    let said = match Config::from_toml(text) {
        Ok(config) => usable(&config),
        Err(error) => shown(&error),
    };
    assert!(!(hides && once && said.contains(PASSWORD)), "{said}");
}

/// The URL of a node.
pub fn address(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let said = usable(&Config::new([text]));
    // At that place it can be nothing else, but in the path of a socket.
    let hides = text.split_once(':').is_some_and(|(scheme, rest)| {
        let unix = scheme.to_ascii_lowercase().ends_with("unix");
        !unix && rest.starts_with(&format!("//:{PASSWORD}@"))
    });
    let once = text.matches(PASSWORD).count() == 1;
    assert!(!(hides && once && said.contains(PASSWORD)), "{said}");
}

/// All that can be said of settings, if they can be used or not.
fn usable(config: &Config) -> String {
    let mut said = format!("{config:?}");
    match config.validate() {
        Ok(()) => {
            let rows = config.effective();
            said.push_str(&format!("{rows:?}"));
            said.push_str(&printed(config));
            // What passed the check can be used.
            let client = Client::with_config(config.clone());
            assert!(client.is_ok(), "{:?}", client.err());
        }
        Err(error) => said.push_str(&shown(&error)),
    }
    said
}

/// The settings as a file, which must read back to the same ones.
fn printed(config: &Config) -> String {
    let text = config.to_toml().expect("settings from text can be printed");
    let back = Config::from_toml(&text).and_then(|back| back.fingerprint());
    assert_eq!(back.ok(), config.fingerprint().ok(), "{text}");
    text
}

fn shown(error: &ConfigError) -> String {
    format!("{error} {error:?}")
}
