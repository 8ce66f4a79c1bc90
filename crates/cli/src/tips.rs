//! Corrects the parser's tips for an unknown flag.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use quorumlock::Config;

/// If the unknown flag of `error` spells a setting, says how to give that setting. This replaces the tip to put `--`
/// before the flag, which would make it the name of the lock.
pub(crate) fn name_setting(mut error: clap::Error) -> clap::Error {
    let (ErrorKind::UnknownArgument, Some(ContextValue::String(flag))) =
        (error.kind(), error.get(ContextKind::InvalidArg))
    else {
        return error;
    };
    let name = flag.strip_prefix("--no-").or(flag.strip_prefix("--"));
    let Some((key, variable)) = name.and_then(Config::key_and_variable) else {
        return error;
    };
    let mut tips = match error.get(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips.clone(),
        _ => Vec::new(),
    };
    // clap keeps its tips only as text.
    tips.retain(|tip| !tip.to_string().contains(&format!("-- {flag}")));
    tips.push(StyledStr::from(format!(
        "set {variable}, or {key} in the configuration file"
    )));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    error
}
