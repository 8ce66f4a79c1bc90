//! The result of parsing a store's URL.

/// A store's URL, parsed into a display name, an address of type `A`, and the credentials.
pub(crate) struct ParsedUrl<A> {
    /// The node's name in errors and logs. It contains no secret.
    pub(crate) name: String,
    pub(crate) address: A,
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
}

impl<A> ParsedUrl<A> {
    /// Converts the address, and keeps the name and the credentials.
    pub(super) fn map<B>(self, convert: impl FnOnce(A) -> B) -> ParsedUrl<B> {
        ParsedUrl {
            name: self.name,
            address: convert(self.address),
            username: self.username,
            password: self.password,
        }
    }
}
