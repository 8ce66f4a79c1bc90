//! Writes settings as a config file, without secrets.

use std::path::Path;

use percent_encoding::percent_decode_str;

use super::list::is_keyword_string;
use super::node::{Node, Password};
use super::table::Values;
use super::value::quote;
use super::{Config, NODES};
use crate::error::{ConfigError, Origin};

impl Config {
    /// The text of a TOML file that reads back to the same settings. Settings that were never set
    /// are comments, so that derived values keep following the others. Does no I/O.
    ///
    /// No password is written. A node that has one gets `password_env = "LOCK_NODE_0_PASSWORD"`,
    /// with its index. The functions of [`Config::connect_with`] and [`Config::credentials_with`]
    /// are left out.
    ///
    /// # Errors
    /// As for [`Config::validate`], and a value from code that a file cannot express, such as a
    /// fraction of a millisecond.
    ///
    /// ```
    /// use quorumlock::Config;
    ///
    /// let text = Config::new(["redis://:secret@a"]).prefix("billing:").to_toml()?;
    /// assert!(text.contains("\nprefix = \"billing:\"\n") && !text.contains("secret"));
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    pub fn to_toml(&self) -> Result<String, ConfigError> {
        let values = self.check()?.values()?;
        let mut text = format!("{NODES} = [\n");
        for (index, node) in self.nodes.iter().enumerate() {
            text.push_str(&format!("    {},\n", node_to_toml(node, index)));
        }
        text.push_str("]\n");
        // The effective `restart_guard` can differ from the given one, which is what a file states.
        for (given, effective) in self.values.rows().iter().zip(values.rows()) {
            let (name, value) = (given.name(), given.value());
            if *given.origin() == Origin::Default {
                text.push_str(&format!("# {name} = {}\n", effective.value()));
                continue;
            }
            Values::default().set(name, value, given.origin())?;
            text.push_str(&format!("{name} = {value}\n"));
        }
        match super::prefix::stray_characters(&self.values.prefix) {
            Some(error) => Err(self.values.attribute("prefix", error)),
            None => Ok(text),
        }
    }
}

fn node_to_toml(node: &Node, index: usize) -> String {
    let (url, had_password) = without_password(&node.url);
    let path = |path: &Path| path.display().to_string();
    let placeholder = ("password_env", format!("LOCK_NODE_{index}_PASSWORD"));
    let password = match node.passwords.first() {
        Some(Password::Env(variable)) => Some(("password_env", variable.clone())),
        Some(Password::File(file)) => Some(("password_file", path(file))),
        Some(Password::Given(_)) => Some(placeholder),
        None => had_password.then_some(placeholder),
    };
    let in_url = ["sentinel_pass=", "sentinel_password="].map(|name| node.url.contains(name));
    let placeholder = (
        "sentinel_password_env",
        format!("LOCK_NODE_{index}_SENTINEL_PASSWORD"),
    );
    let sentinel_password = match node.sentinel.passwords.first() {
        Some(Password::Env(variable)) => Some(("sentinel_password_env", variable.clone())),
        Some(Password::File(file)) => Some(("sentinel_password_file", path(file))),
        Some(Password::Given(_)) => Some(placeholder),
        None => in_url.contains(&true).then_some(placeholder),
    };
    let files = &node.files;
    let fields = [
        node.username.clone().map(|name| ("username", name)),
        password,
        (node.sentinel.usernames.first()).map(|name| ("sentinel_username", name.clone())),
        sentinel_password,
        files.ca.as_deref().map(|it| ("ca_file", path(it))),
        files
            .certificate
            .as_deref()
            .map(|it| ("cert_file", path(it))),
        files.key.as_deref().map(|it| ("key_file", path(it))),
    ];
    let fields = fields.into_iter().flatten();
    let fields: String = fields
        .map(|(key, value)| format!(", {key} = {}", quote(&value)))
        .collect();
    match fields.is_empty() {
        true => quote(&url),
        false => format!("{{ url = {}{fields} }}", quote(&url)),
    }
}

/// A connection string without its passwords, and whether the node's own password was among them.
pub(super) fn without_password(text: &str) -> (String, bool) {
    let mut removed = false;
    let mut is_public = |pair: &&str| {
        let key = pair.split_once('=').map_or(*pair, |(key, _)| key);
        let key = percent_decode_str(key.trim()).decode_utf8_lossy();
        let key = key.to_ascii_lowercase();
        removed |= matches!(&*key, "pass" | "password");
        !key.ends_with("pass") && !key.contains("password")
    };
    if is_keyword_string(text) {
        let public: Vec<&str> = keyword_pairs(text).into_iter().filter(is_public).collect();
        return (public.join(" "), removed);
    }
    let (url, query) = text.split_once('?').unwrap_or((text, ""));
    let pairs = query.split_terminator('&');
    let query = pairs.filter(&mut is_public).collect::<Vec<_>>().join("&");
    let mut url = url.to_owned();
    // `unix:/path` has no authority, whatever its path contains.
    let scheme_end = url.find(":/").filter(|at| url[*at..].starts_with("://"));
    let start = scheme_end.map_or(url.len(), |at| at + 3);
    let authority = url[start..].split('/').next().unwrap_or_default();
    // An empty password is no secret, and says that the user has none.
    if let (Some(colon), Some(at)) = (authority.find(':'), authority.rfind('@'))
        && colon + 1 < at
    {
        let end = if colon == 0 { at + 1 } else { at };
        url.replace_range(start + colon..start + end, "");
        removed = true;
    }
    match query.is_empty() {
        true => (url, removed),
        false => (format!("{url}?{query}"), removed),
    }
}

/// Splits libpq's `key = 'a value' key=value` into its pairs, each as it is written.
fn keyword_pairs(mut text: &str) -> Vec<&str> {
    let mut pairs = Vec::new();
    while let Some((_, value)) = text.split_once('=') {
        let value = value.trim_start();
        let is_quoted = value.starts_with('\'');
        let mut chars = value.char_indices().skip(usize::from(is_quoted));
        let length = loop {
            match chars.next() {
                None => break value.len(),
                Some((_, '\\')) => _ = chars.next(),
                Some((at, '\'')) if is_quoted => break at + 1,
                Some((at, c)) if !is_quoted && c.is_whitespace() => break at,
                Some(_) => {}
            }
        };
        let (pair, rest) = text.split_at(text.len() - value.len() + length);
        pairs.push(pair.trim_start());
        text = rest;
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_removed_from_every_place_it_can_have() {
        for (text, expected) in [
            ("redis://:s@h/1", "redis://h/1"),
            ("redis://u:s:@s@h:1", "redis://u@h:1"),
            ("unix:///p?user=u&pass=s&db=1", "unix:///p?user=u&db=1"),
            ("postgres://u:s@a:1,b:2/app", "postgres://u@a:1,b:2/app"),
            ("postgres://h/app?pass%77ord=s", "postgres://h/app"),
            (r"host=h password = 's \' s' user=u", "host=h user=u"),
            (r"password=s\ s host=h", "host=h"),
        ] {
            assert_eq!(without_password(text), (expected.to_owned(), true));
        }
        for text in ["redis://u:@h:1", "unix:///a:b@c", "host=h passfile=/p"] {
            assert_eq!(without_password(text), (text.to_owned(), false));
        }
    }
}
