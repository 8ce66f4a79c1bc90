//! Writes settings as a config file, without secrets.

use std::path::Path;

use super::keywords::{is_keyword_string, keyword_pairs};
use super::node::Node;
use super::password::{Password, is_any_password, is_node_password};
use super::table::Values;
use super::text::unquote;
use super::value::{quote, whole_millis};
use super::{Config, NODES, misread, topology};
use crate::error::{ConfigError, Origin};
use crate::net::url::{UrlParts, query_pairs, split_query};

impl Config {
    /// The text of a TOML file that reads back to the same settings. Settings that were never set are written as
    /// comments, so that their values are still derived from the other settings. Does no I/O.
    ///
    /// No password is written. A node with a password gets `password_env = "LOCK_NODE_0_PASSWORD"` instead, where the
    /// number is the node's index. The functions of [`Config::connect_with`] and [`Config::credentials_with`] are left
    /// out.
    ///
    /// # Errors
    /// As for [`Config::validate`], and a value from code that a file cannot express, such as a
    /// fraction of a millisecond.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorumlock::Config;
    ///
    /// let text = Config::new(["redis://:secret@a"]).prefix("billing:").to_toml()?;
    /// assert!(text.contains("\nprefix = \"billing:\"\n") && !text.contains("secret"));
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    pub fn to_toml(&self) -> Result<String, ConfigError> {
        let mut effective = self.check()?.values()?;
        // A derived timeout may have a fraction of a millisecond, which a file cannot express.
        effective.node_timeout = effective.node_timeout.map(whole_millis);
        self.write_toml(Some(effective))
    }

    /// Only the settings that were set, as TOML. The settings need not form a complete configuration.
    ///
    /// # Errors
    /// An invalid node, or a value that a file cannot express.
    #[cfg(feature = "serde")]
    pub(super) fn given_as_toml(&self) -> Result<String, ConfigError> {
        for (index, node) in self.nodes.iter().enumerate() {
            let name = format!("{NODES}[{index}]");
            node.address_with(&self.hooks)
                .map_err(|error| error.of(&name, "", &node.origin))?;
        }
        self.write_toml(None)
    }

    /// Writes the nodes and the settings that were set. If `effective` is given, the remaining settings are written as
    /// comments with their effective values.
    fn write_toml(&self, effective: Option<Values>) -> Result<String, ConfigError> {
        let mut text = String::new();
        if !self.nodes.is_empty() {
            text.push_str(&format!("{NODES} = [\n"));
            for (index, node) in self.nodes.iter().enumerate() {
                text.push_str(&format!("    {},\n", node_to_toml(node, index)));
            }
            text.push_str("]\n");
        }
        let effective = effective.map_or(Vec::new(), |values| values.rows());
        let mut uncommented = self.clone();
        for (index, given) in self.values.rows().iter().enumerate() {
            let (name, value) = (given.name(), given.value());
            if *given.origin() != Origin::Default {
                Values::default().set(name, value, given.origin())?;
                text.push_str(&format!("{name} = {value}\n"));
            } else if let Some(effective) = effective.get(index) {
                let default = effective.value();
                // With only a few milliseconds to spare, a rounded value may not fit. Its line is then left out.
                let mut trial = uncommented.clone();
                trial.set(name, unquote(default), &Origin::Code)?;
                if trial.validate().is_ok() {
                    uncommented = trial;
                    text.push_str(&format!("# {name} = {default}\n"));
                }
            }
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
    let password = |key: &str, source: Option<&Password>, in_url: bool| match source {
        Some(Password::Env(variable)) => Some((format!("{key}_env"), variable.clone())),
        Some(Password::File(file)) => Some((format!("{key}_file"), path(file))),
        None if !in_url => None,
        Some(Password::Given(_)) | None => {
            let variable = format!("LOCK_NODE_{index}_{}", key.to_ascii_uppercase());
            Some((format!("{key}_env"), variable))
        }
    };
    let field = |key: &str, value: Option<String>| Some((key.to_owned(), value?));
    let (files, sentinel) = (&node.files, &node.sentinel);
    let in_url = topology::has_sentinel_password(&node.url);
    let fields = [
        field("username", node.username.clone()),
        password("password", node.passwords.first(), had_password),
        field("sentinel_username", sentinel.usernames.first().cloned()),
        password("sentinel_password", sentinel.passwords.first(), in_url),
        field("ca_file", files.ca.as_deref().map(path)),
        field("cert_file", files.certificate.as_deref().map(path)),
        field("key_file", files.key.as_deref().map(path)),
        field("tls_verify", node.tls_verify.clone()),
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

/// Removes all passwords from a connection string. Also returns whether the node's own password was removed, as opposed
/// to only the sentinels' password.
fn without_password(text: &str) -> (String, bool) {
    let mut removed = false;
    let mut is_public = |pair: &&str| {
        removed |= is_node_password(pair);
        !is_any_password(pair)
    };
    if is_keyword_string(text) {
        let public: Vec<&str> = keyword_pairs(text).into_iter().filter(is_public).collect();
        return (public.join(" "), removed);
    }
    let (url, query, in_login) = match UrlParts::of(text) {
        Some(mut url) => {
            // An empty password in the login is no secret and is kept, unless a password in the query overrides it.
            let in_query = url
                .query
                .is_some_and(|it| query_pairs(it).any(is_node_password));
            let login = url.user_and_password();
            let login = login.filter(|(_, password)| !password.is_empty() || in_query);
            if let Some((user, _)) = login {
                // An empty login is kept if the URL has a later `@`, which would otherwise be read as the end of a
                // login.
                let has_later_at = [url.path, url.query.unwrap_or_default()]
                    .concat()
                    .contains('@');
                url.login = Some(user).filter(|user| !user.is_empty() || has_later_at);
            }
            let query = url.query.take().unwrap_or_default();
            (url.to_url(), query, login.is_some())
        }
        None => {
            let (url, query) = split_query(text);
            (url.to_owned(), query.unwrap_or_default(), false)
        }
    };
    if !in_login && query_pairs(query).all(|pair| is_public(&pair)) {
        return (text.to_owned(), false);
    }
    let had_query = !query.is_empty() || text.ends_with('?');
    let pairs = query_pairs(query);
    let query = pairs.filter(&mut is_public).collect::<Vec<_>>().join("&");
    removed |= in_login;
    // After a password is removed, the new end of the URL must not look like a trailing separator or a stray quote.
    let is_cut = |text: &str| removed && !text.ends_with(char::is_alphanumeric);
    let url = match query.is_empty() {
        true if had_query && (is_cut(&url) || misread::find(&url).is_some()) => format!("{url}?"),
        true => url,
        false if is_cut(&query) => format!("{url}?{query}&"),
        false => format!("{url}?{query}"),
    };
    (url, removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(feature = "serde")]
    fn every_commented_line_loads() {
        for ttl in [3, 4, 5, 7, 50, 100, 101, 1_001, 10_000, 600_000] {
            for nodes in ["redis://a", "redis://a,b,c"] {
                let config = Config::new([nodes]).ttl(std::time::Duration::from_millis(ttl));
                let text = config.to_toml().unwrap();
                let comments = Vec::from_iter(text.lines().filter(|line| line.starts_with("# ")));
                assert!(
                    ttl < 5 || comments.len() == Values::default().rows().len() - 1,
                    "{text}"
                );
                let singly = comments.iter().map(|line| text.replace(line, &line[2..]));
                for text in singly.chain([text.replace("# ", "")]) {
                    let loaded = Config::from_toml(&text).and_then(|config| config.validate());
                    assert!(loaded.is_ok(), "{loaded:?}\n{text}");
                }
            }
        }
    }

    #[test]
    fn password_is_removed_from_login_query_and_keywords() {
        for (text, expected) in [
            ("redis://:s@h/1", "redis://h/1"),
            ("redis://u:s:@s@h:1", "redis://u@h:1"),
            ("unix:///p?user=u&pass=s&db=1", "unix:///p?user=u&db=1"),
            ("postgres://u:s@a:1,b:2/app", "postgres://u@a:1,b:2/app"),
            ("unix:///p;?pass=s", "unix:///p;?"),
            ("postgres://u:s@h/app;?", "postgres://u@h/app;?"),
            ("unix:///p?user=u,&pass=s", "unix:///p?user=u,&"),
            ("postgres://u:s?s@h/app", "postgres://u@h/app"),
            ("postgres://:s@h?user=a@b", "postgres://@h?user=a@b"),
            ("redis://u:@h?pass=s", "redis://u@h"),
            ("postgres://h/app?pass%77ord=s", "postgres://h/app"),
            (r"host=h password = 's \' s' user=u", "host=h user=u"),
            (r"password=s\ s host=h", "host=h"),
        ] {
            assert_eq!(without_password(text), (expected.to_owned(), true));
        }
        for text in [
            "redis://u:@h:1",
            "unix:///a:b@c",
            "host=h passfile=/p",
            "postgres://h,?",
        ] {
            assert_eq!(without_password(text), (text.to_owned(), false));
        }
    }
}
