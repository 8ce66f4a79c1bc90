//! `Deserialize` and `Serialize` for [`Config`], so that it can be a field of an application's settings.

use std::fmt;

use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use super::document::{Data, Entry, Item};
use super::{Config, file, reader};
use crate::error::{ConfigError, Origin};

/// Reads the keys and forms of [`Config::from_toml`] from any self-describing format: TOML, YAML, JSON,
/// figment, the `config` crate. Needs the feature `serde`.
///
/// A `null` value is an error, like an empty value. As with a file, the settings are checked against each other when a
/// client is made.
///
/// The errors of quorumlock show no password, but some parsers append the offending line of the input.
///
/// ```
/// #[derive(serde::Deserialize)]
/// struct Settings {
///     locks: quorumlock::Config,
/// }
///
/// let json = r#"{ "locks": { "nodes": ["redis://a"], "retry": { "delay": "10ms" } } }"#;
/// let settings: Settings = serde_json::from_str(json)?;
/// let client = quorumlock::Client::with_config(settings.locks)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let config = match Data::deserialize(deserializer)? {
            Data::Table(table) => reader::read(&table),
            Data::Null => Ok(Config::default()),
            // The value may be a URL with a password, so the error does not show it.
            _ => {
                let error = ConfigError::new("is not a table", "put URLs under the key nodes");
                Err(error.of("the value for quorumlock", "", &Origin::Default))
            }
        };
        config.map_err(de::Error::custom)
    }
}

/// Writes the settings that were set, as [`Config::to_toml`] does: a password is replaced by a
/// `password_env` key, so it does not survive a round trip. Needs the feature `serde`.
///
/// Serializing fails if a node is invalid, because a password cannot be removed reliably from an invalid URL.
impl Serialize for Config {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let table = self.given_as_toml().and_then(|text| file::parse(&text, ""));
        Data::Table(table.map_err(ser::Error::custom)?).serialize(serializer)
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Data::String(text) => to.serialize_str(text),
            Data::Literal(text) => match (text.parse(), text.parse(), text.parse()) {
                (Ok(flag), _, _) => to.serialize_bool(flag),
                (_, Ok(integer), _) => to.serialize_i64(integer),
                (_, _, Ok(float)) => to.serialize_f64(float),
                _ => to.serialize_str(text),
            },
            Data::Null => to.serialize_none(),
            Data::List(items) => to.collect_seq(items.iter().map(|item| &item.data)),
            Data::Table(table) => to.collect_map(table.iter().map(|it| (&it.key, &it.value.data))),
        }
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

/// Accepts every kind of value, because serde's own error for a wrong type quotes the value.
struct AnyValue;

/// The private map keys under which `toml` wraps a time value, and `serde_json` an arbitrary-precision number.
const WRAPPERS: [&str; 2] = ["$__toml_private_datetime", "$serde_json::private::Number"];

macro_rules! literals {
    ($($method:ident($type:ty))*) => {
        $(fn $method<E>(self, value: $type) -> Result<Data, E> {
            Ok(Data::Literal(value.to_string()))
        })*
    };
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Data;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("settings of quorumlock")
    }

    literals! {
        visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_i128(i128) visit_u128(u128)
        visit_f32(f32) visit_f64(f64)
    }

    fn visit_str<E>(self, text: &str) -> Result<Data, E> {
        Ok(Data::String(text.to_owned()))
    }

    fn visit_unit<E>(self) -> Result<Data, E> {
        Ok(Data::Null)
    }

    fn visit_none<E>(self) -> Result<Data, E> {
        Ok(Data::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Data, D::Error> {
        Data::deserialize(inner)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Data, D::Error> {
        Data::deserialize(inner)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Data, A::Error> {
        let mut items = Vec::new();
        while let Some(data) = list.next_element()? {
            items.push(item(data));
        }
        Ok(Data::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Data, A::Error> {
        let mut table = Vec::new();
        while let Some((key, data)) = map.next_entry::<String, Data>()? {
            match data {
                Data::String(text) if WRAPPERS.contains(&&*key) => return Ok(Data::Literal(text)),
                data => table.push(Entry {
                    key,
                    origin: Origin::Deserialized,
                    value: item(data),
                }),
            }
        }
        Ok(Data::Table(table))
    }
}

fn item(data: Data) -> Item {
    let origin = Origin::Deserialized;
    Item { data, origin }
}
