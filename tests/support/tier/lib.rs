//! The attribute `#[support::tier]`.

use proc_macro::{Delimiter, TokenStream, TokenTree};

/// Names the lowest tier that runs a test, and the reason. Lower tiers report the test as ignored.
///
/// ```text
/// #[support::tier(full, "waits for a failover")]
/// #[test]
/// fn lock_survives_a_failover() {}
/// ```
///
/// | tier | runs with |
/// |---|---|
/// | no attribute | `cargo test` |
/// | `standard` | `cargo test --all-features` |
/// | `full` | `cargo test --all-features --features quorumlock-test-support/full` |
#[proc_macro_attribute]
pub fn tier(arguments: TokenStream, test: TokenStream) -> TokenStream {
    let arguments: Vec<String> = arguments.into_iter().map(|tree| tree.to_string()).collect();
    let [tier, _comma, reason] = &arguments[..] else {
        panic!("expected a tier and a reason");
    };
    // Attributes expand from the top, and `#[test]` would not see an `#[ignore]` that is added after its expansion.
    assert!(
        test.clone().into_iter().any(is_test_attribute),
        "put this attribute above #[test]"
    );
    let reason = reason.strip_prefix('"').expect("the reason is a string");
    let ignore = format!("ignore = \"{tier} tier: {reason}");
    let attribute = match tier.as_str() {
        "standard" => format!("#[cfg_attr(not(feature = \"_standard-tier\"), {ignore})]"),
        "full" if cfg!(feature = "full") => String::new(),
        "full" => format!("#[{ignore}]"),
        _ => panic!("expected the tier `standard` or `full`"),
    };
    let mut marked: TokenStream = attribute.parse().expect("a valid attribute");
    marked.extend(test);
    marked
}

/// Matches the brackets of `#[test]` and of `#[tokio::test]`.
fn is_test_attribute(tree: TokenTree) -> bool {
    let TokenTree::Group(group) = tree else {
        return false;
    };
    let mut words = group.stream().into_iter();
    group.delimiter() == Delimiter::Bracket && words.any(|word| word.to_string() == "test")
}
