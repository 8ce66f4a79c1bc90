//! `status` of a semaphore. Its permits are the locks `NAME/0`, `NAME/1` and so on, and the nodes do not
//! store how many there are.

use std::time::Duration;

use futures::future::try_join_all;
use quorumlock::{Client, ConfigError, LockState, Status};
use tokio::time::timeout;

/// The most permits of one semaphore, as in the library.
const MAX_PERMITS: u16 = 1_000;

/// Every `status` of a free lock searches for permits, so the search must end soon on a server with
/// millions of other keys.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the search fails, as without the permission for `SCAN`, this many permits are read by name.
const GUESSED_PERMITS: u16 = 32;

/// The status of the permits with these numbers.
pub(crate) async fn read(
    client: &Client,
    name: &[u8],
    numbers: impl IntoIterator<Item = u16>,
) -> Result<Vec<Status>, ConfigError> {
    let permit = |number| client.status([name, format!("/{number}").as_bytes()].concat());
    try_join_all(numbers.into_iter().map(permit)).await
}

/// The permits of the semaphore `name` that are held or cannot be read, in the order of their numbers.
pub(crate) async fn find_held(client: &Client, name: &[u8]) -> Vec<Status> {
    let prefix = [name, b"/"].concat();
    let number = |resource: &[u8]| {
        let digits = std::str::from_utf8(resource.strip_prefix(&prefix[..])?).ok()?;
        let number: u16 = digits.parse().ok()?;
        (number < MAX_PERMITS && number.to_string() == digits).then_some(number)
    };
    let mut numbers: Vec<u16> = match timeout(SEARCH_TIMEOUT, client.list(&prefix)).await {
        Ok(listing) if listing.complete => {
            let locks = listing.locks.iter();
            locks.filter_map(|lock| number(&lock.resource)).collect()
        }
        _ => (0..GUESSED_PERMITS).collect(),
    };
    numbers.sort_unstable();
    // The only error is a name too long to have permits.
    let mut permits = read(client, name, numbers).await.unwrap_or_default();
    permits.retain(|permit| permit.state.is_held() || permit.state == LockState::Unknown);
    permits
}

/// The state that stands for the whole semaphore: held if any permit is, and free only if all are.
pub(crate) fn summary(permits: &[Status]) -> LockState {
    let states = || permits.iter().map(|permit| &permit.state);
    let held = states().find(|state| state.is_held());
    let unclear = states().find(|state| **state != LockState::Free);
    held.or(unclear).cloned().unwrap_or(LockState::Free)
}
