//! libpq's password file, with lines of `host:port:database:user:password`.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

/// The password of the first line that matches `wanted`: host, port, database and user.
///
/// # Errors
/// The file exists and is not used, for the reason given.
pub(super) fn find(file: &Path, wanted: [&str; 4]) -> Result<Option<String>, String> {
    let ignored = |why: &dyn std::fmt::Display| format!("{} is ignored: {why}", file.display());
    let metadata = match fs::metadata(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        metadata => metadata.map_err(|error| ignored(&error))?,
    };
    if !metadata.is_file() {
        return Err(ignored(&"it is not a plain file"));
    }
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 != 0 {
        return Err(ignored(&"others have access to it, so run chmod 600"));
    }
    let bytes = fs::read(file).map_err(|error| ignored(&error))?;
    Ok(find_in(&String::from_utf8_lossy(&bytes), wanted))
}

fn find_in(text: &str, wanted: [&str; 4]) -> Option<String> {
    let mut lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.find_map(|mut rest| {
        for wanted in wanted {
            let (field, after) = split_field(rest);
            if field != wanted && !rest.starts_with("*:") {
                return None;
            }
            rest = after?;
        }
        Some(split_field(rest).0)
    })
}

/// Unescapes the first field, and returns it with what follows its colon.
fn split_field(text: &str) -> (String, Option<&str>) {
    let (mut field, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => return (field, Some(characters.as_str())),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            _ => field.push(character),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_matching_line_gives_the_password() {
        let text = "#h:*:*:*:comment\nh:5432:app\nh:5432:app:bob:bob's\r\n\\*:*:*:*:star\n\
                    \\:\\:1:*:*:ada:a\\:b\\\\c:ignored\n*:*:app:*:any\n";
        let find = |host, database, user| find_in(text, [host, "5432", database, user]);
        assert_eq!(find("h", "app", "bob").as_deref(), Some("bob's"));
        assert_eq!(find("::1", "app", "ada").as_deref(), Some("a:b\\c"));
        assert_eq!(find("h", "app", "ada").as_deref(), Some("any"));
        assert_eq!(find("h", "other", "bob"), None);
    }
}
