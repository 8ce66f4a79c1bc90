// In the format of tests/released/generate_api.py. If this does not compile, a released program does not either.

fn Status_quote_name(a: &[u8]) -> std::string::String { quorumlock::Status::quote_name(a) }
