//! What `check` says about a node whose certificate is not fully verified.

use crate::admin::check::report::Finding;
use crate::net::tls::TlsVerify;

/// Returns a finding if `level` skips a part of the certificate verification. Its severity is only a note, because the
/// user has chosen that level explicitly.
pub(super) fn finding(level: TlsVerify) -> Option<Finding> {
    let (measured, remedy) = match level {
        TlsVerify::Full => return None,
        TlsVerify::Chain => (
            "its host name is not verified, so any server with a certificate from a trusted authority can \
             pose as it",
            "trust only a private authority, or put the host name into the certificate and set tls_verify=full",
        ),
        TlsVerify::None => (
            "its certificate is not verified, so any server can pose as it and learn the password",
            "give its authority or its own certificate as ca_file, and set tls_verify=chain or full",
        ),
    };
    Some(Finding::note(measured, remedy))
}
