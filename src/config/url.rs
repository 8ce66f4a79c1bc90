//! Passes a node's connection string to the parser of its store.

use super::address::NodeAddress;
use super::text::check_len;
use super::{advice, misread, redis_url, topology};
use crate::error::ConfigError;
use crate::net::url::scheme_before_colon;
use crate::store;

/// Parses the connection string of one node, for any store.
///
/// # Errors
/// The URL is invalid. The error names the faulty part, and never quotes it.
pub(super) fn parse(text: &str) -> Result<NodeAddress, ConfigError> {
    check_len(text)?;
    if let Some(error) = misread::find(text) {
        return Err(error);
    }
    if let Some(address) = topology::parse(text) {
        return address;
    }
    if let Some(located) = store::Address::read(text) {
        let located = located.map_err(|error| advice::explain(text).unwrap_or(error));
        return located.map(NodeAddress::of_store);
    }
    let scheme = scheme_before_colon(text).unwrap_or_default();
    if !redis_url::SCHEMES.contains(&&*scheme.to_ascii_lowercase()) {
        return Err(advice::unrecognized(text));
    }
    redis_url::parse(text).map_err(|error| advice::explain(text).unwrap_or(error))
}
