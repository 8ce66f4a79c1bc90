//! The Lua scripts of this folder, as they are sent.

use once_cell::race::OnceBox;

/// A script, which a server runs atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Script {
    Introduce,
    Grant,
    Raise,
    Extend,
    Release,
    Share,
    Force,
    Label,
    Record,
}

impl Script {
    pub(crate) const ALL: [Script; 9] = [
        Script::Introduce,
        Script::Grant,
        Script::Raise,
        Script::Extend,
        Script::Release,
        Script::Share,
        Script::Force,
        Script::Label,
        Script::Record,
    ];

    /// The text to send: without comments and indentation.
    pub(crate) fn text(self) -> &'static str {
        static TEXTS: OnceBox<[String; 9]> = OnceBox::new();
        let files = [
            include_str!("introduce.lua"),
            include_str!("grant.lua"),
            include_str!("raise.lua"),
            include_str!("extend.lua"),
            include_str!("release.lua"),
            include_str!("share.lua"),
            include_str!("force.lua"),
            include_str!("label.lua"),
            include_str!("record.lua"),
        ];
        &TEXTS.get_or_init(|| Box::new(files.map(bare)))[self as usize]
    }

    /// The SHA-1 digest under which a server caches the script.
    pub(crate) fn digest(self) -> &'static str {
        static DIGESTS: OnceBox<[redis::Script; 9]> = OnceBox::new();
        let digests = || Box::new(Script::ALL.map(|script| redis::Script::new(script.text())));
        DIGESTS.get_or_init(digests)[self as usize].get_hash()
    }

    /// The script with this text, or with this digest.
    #[cfg(feature = "test-util")]
    pub(crate) fn find(word: &[u8]) -> Option<Script> {
        let word = std::str::from_utf8(word).ok()?;
        let mut all = Script::ALL.into_iter();
        all.find(|script| script.text() == word || script.digest() == word)
    }
}

fn bare(text: &str) -> String {
    let lines = text.lines().map(str::trim);
    let code: Vec<_> = lines.filter(|line| !line.starts_with("--")).collect();
    code.join("\n")
}
