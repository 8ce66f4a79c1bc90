// In the format of tests/released/generate_api.py. If this does not compile, a released program does not either.

fn Client_list_named(a: &quorumlock::Client, b: std::vec::Vec<std::vec::Vec<u8>>) -> impl Future<Output = std::vec::Vec<quorumlock::Listed>> + Send { quorumlock::Client::list_named(a, b) }
