//! `config`: the effective settings, and the source of each.

use quorumlock::{Origin, escaped};
use serde_json::{Value, json};

use super::exit::{self, Failure};
use super::layout::columns;
use super::out::{Out, print};
use super::settings::Loaded;

pub(crate) fn config(found: &Loaded, out: Out) -> Result<u8, Failure> {
    let rows = found.config.effective()?;
    let file = found.file.as_deref().map(|file| file.display().to_string());
    let settings = rows.iter().map(|row| {
        let value = serde_json::from_str(row.value()).unwrap_or(Value::Null);
        let (kind, origin) = (kind(row.origin()), row.origin().to_string());
        let mut json = json!({"name": row.name(), "value": value, "from": kind, "origin": origin});
        if let Some(scheme) = row.scheme() {
            json["scheme"] = scheme.into();
        }
        json
    });
    let settings: Vec<Value> = settings.collect();
    let text = match &file {
        Some(file) => format!("# file: {}\n", escaped(file)),
        None => "# no configuration file\n".to_owned(),
    };
    let rows = rows.iter().map(|row| {
        let (name, value, origin) = (row.name(), escaped(row.value()), row.origin());
        let remark = found.config.remark(row).map(|remark| format!("; {remark}"));
        let scheme = row.scheme().map(|scheme| format!(" ({scheme}://)"));
        let value = format!("= {value}{}", scheme.unwrap_or_default());
        let comment = format!("# {origin}{}", remark.unwrap_or_default());
        [name.to_owned(), value, comment]
    });
    let fingerprint = found.config.fingerprint()?;
    let text = format!("{text}# fingerprint of the shared settings: {fingerprint}\n");
    let value = json!({"file": file, "settings": settings, "settings_fingerprint": fingerprint});
    out.result(&value, &(text + &columns(rows)), None)?;
    Ok(exit::OK)
}

/// `config --toml`: prints a configuration file that yields the same settings when it is loaded.
pub(crate) fn toml(found: &Loaded, out: Out) -> Result<u8, Failure> {
    let text = found.config.to_toml()?;
    if out.json {
        out.result(&json!({"toml": text}), &text, None)?;
    } else {
        // Wrapped lines would not be valid TOML.
        print(&text)?;
    }
    Ok(exit::OK)
}

fn kind(origin: &Origin) -> &'static str {
    match origin {
        Origin::Default => "default",
        Origin::File(_) => "file",
        Origin::Env(_) => "env",
        Origin::Flag(_) => "flag",
        _ => "code",
    }
}
