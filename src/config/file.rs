//! Settings from TOML.

use std::fs;
use std::ops::Range;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::names::{RETIRED, nearest, unknown};
use super::table::NAMES;
use super::{Config, NODES, Node};
use crate::error::{ConfigError, Origin};

impl Config {
    /// Settings from the text of a TOML file. Needs the feature `serde`.
    ///
    /// # Errors
    /// Invalid TOML, unknown keys, and values that cannot be read, with the line and the key that was
    /// most likely meant.
    ///
    /// ```
    /// use quorumlock::Config;
    ///
    /// let config = Config::from_toml(
    ///     r#"
    ///     nodes = ["redis://a:6379", { url = "redis://b:6379", password_env = "B_PASSWORD" }]
    ///     ttl = "5s"
    ///     [retry]
    ///     delay = "10ms"
    ///     "#,
    /// )?;
    /// config.validate()?;
    ///
    /// let error = Config::from_toml("[retry]\ndely = \"10ms\"").unwrap_err();
    /// assert_eq!(
    ///     error.to_string(),
    ///     "retry.dely (line 2): is not a setting of quorumlock; did you mean retry.delay?"
    /// );
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    pub fn from_toml(text: &str) -> Result<Self, ConfigError> {
        let name = String::new();
        Reader { text, name }.read()
    }

    /// Settings from a TOML file. Needs the feature `serde`.
    ///
    /// # Errors
    /// As for [`Config::from_toml`], and if the file cannot be read.
    ///
    /// ```
    /// use quorumlock::Config;
    ///
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(file.path(), "nodes = [\"redis://a:6379\"]\nttl = \"5s\"\n")?;
    /// Config::from_file(file.path())?.validate()?;
    /// assert!(Config::from_file("/nowhere/quorumlock.toml").is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let name = path.as_ref().display().to_string();
        let text = fs::read_to_string(path).map_err(|error| {
            let origin = Origin::File(name.as_str().into());
            ConfigError::new(format!("cannot be read: {error}"), "").of("file", "", &origin)
        })?;
        Reader {
            text: &text,
            name: format!("{name}, "),
        }
        .read()
    }
}

struct Reader<'a> {
    text: &'a str,
    /// What stands before the number of a line.
    name: String,
}

impl Reader<'_> {
    fn read(&self) -> Result<Config, ConfigError> {
        // The error's own display would quote the line, with any password on it.
        let document = DeTable::parse(self.text).map_err(|error| {
            let span = error.span().unwrap_or_default();
            let origin = self.origin(&span);
            match self.text.get(span) {
                Some(key) if error.message() == "duplicate key" => {
                    ConfigError::new("is set twice", "keep one of the two").of(key, "", &origin)
                }
                _ => ConfigError::new(error.message(), "").of("TOML syntax", "", &origin),
            }
        })?;
        let mut config = Config::default();
        self.table(&mut config, "", document.get_ref())?;
        Ok(config)
    }

    fn origin(&self, span: &Range<usize>) -> Origin {
        let before = self.text.get(..span.start).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        Origin::File(format!("{}line {line}", self.name).into())
    }

    fn table(
        &self,
        config: &mut Config,
        path: &str,
        table: &DeTable<'_>,
    ) -> Result<(), ConfigError> {
        for (key, value) in table {
            let (name, origin) = (format!("{path}{}", key.get_ref()), self.origin(&key.span()));
            let section = format!("{name}.");
            let is_section = NAMES.iter().any(|(known, _)| known.starts_with(&section));
            match value.get_ref() {
                DeValue::Table(inner) if is_section => self.table(config, &section, inner)?,
                DeValue::Array(nodes) if name == NODES => {
                    let nodes = nodes.iter().enumerate();
                    let nodes = nodes.map(|(index, node)| self.node(index, node));
                    config.nodes = nodes.collect::<Result<_, _>>()?;
                    config.nodes_origin = origin;
                }
                value if NAMES.iter().any(|(known, _)| *known == name) => {
                    let text = scalar(value).filter(|_| name != NODES).ok_or_else(|| {
                        let remedy = format!("see {name} in quorumlock.example.toml");
                        ConfigError::new("has the wrong type", remedy).of(&name, "", &origin)
                    })?;
                    config.set(&name, &text, &origin)?;
                }
                _ if name == RETIRED => config.ignore_retired(&name, &origin),
                _ => return Err(unknown(&name, &origin, nearest(&name))),
            }
        }
        Ok(())
    }

    fn node(&self, index: usize, item: &Spanned<DeValue<'_>>) -> Result<Node, ConfigError> {
        let (name, origin) = (format!("{NODES}[{index}]"), self.origin(&item.span()));
        let table = match item.get_ref() {
            DeValue::String(url) => return Ok(Node::url(url.as_ref()).from(&origin)),
            DeValue::Table(table) => table,
            _ => {
                let remedy = "write a URL in quotes, or a table with the key url";
                return Err(ConfigError::new("has the wrong type", remedy).of(&name, "", &origin));
            }
        };
        let Some(DeValue::String(url)) = table.get("url").map(Spanned::get_ref) else {
            let remedy = "add url = \"redis://host:6379\"";
            return Err(ConfigError::new("has no URL", remedy).of(&name, "", &origin));
        };
        let mut node = Node::url(url.as_ref()).from(&origin);
        for (key, value) in table {
            let (key, at) = (key.get_ref().as_ref(), self.origin(&key.span()));
            let name = format!("{name}.{key}");
            // It may be a password without its quotes, so it is not shown.
            let DeValue::String(text) = value.get_ref() else {
                let error = ConfigError::new("has the wrong type", "write it in quotes");
                return Err(error.of(&name, "", &at));
            };
            let text = text.as_ref();
            node = match key {
                "url" => node,
                "username" => node.username(text),
                "password" => node.password(text),
                "password_env" => node.password_env(text),
                "password_file" => node.password_file(text),
                "ca_file" => node.ca_file(text),
                "cert_file" => node.client_cert_file(text),
                "key_file" => node.client_key_file(text),
                _ => {
                    let remedy = "a node has url, username, password, password_env, password_file, \
                                  ca_file, cert_file and key_file";
                    return Err(ConfigError::new("is not known", remedy).of(&name, "", &at));
                }
            };
        }
        Ok(node)
    }
}

/// A value as an environment variable would have it.
fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.as_ref().to_owned()),
        DeValue::Integer(number) if number.radix() != 10 => {
            let number = i64::from_str_radix(number.as_str(), number.radix());
            Some(number.ok()?.to_string())
        }
        DeValue::Integer(number) => Some(number.as_str().to_owned()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}
