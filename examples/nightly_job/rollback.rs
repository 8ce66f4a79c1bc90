//! One round that gets no majority, and is rolled back. Both versions of the demo begin with it.

use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Client, Config};
use tokio::time::sleep;

use crate::scenario::say;

/// The name of the lock.
pub const NAME: &str = "trial";

/// The lease is far longer than the scene, so a key that vanishes has been deleted, and has not expired.
const TTL: Duration = Duration::from_secs(10);

/// The keys stay for this long, which lets even a busy machine see them.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds the settings of this scene.
pub fn configure(config: Config) -> Config {
    config.ttl(TTL).node_timeout(NODE_TIMEOUT)
}

/// Tries the lock while three of five nodes hang, and watches its keys come and go on the other two.
///
/// `freeze` makes nodes 1 to 3 hang. `keys` counts the lock's keys by asking the nodes, and not the client.
pub async fn show(
    began: Instant,
    client: &Client,
    freeze: impl AsyncFnOnce() -> Result<(), String>,
    keys: impl Fn() -> Result<usize, String>,
) -> Result<(), String> {
    let lock = client.lock(NAME);
    // The first lock on new nodes needs all of them.
    let first = lock.run(async |_held| ()).await;
    first.map_err(|error| error.to_string())?;
    await_keys(&keys, 0, Instant::now()).await?;
    freeze().await?;
    say(
        began,
        "Nodes 1, 2 and 3 hang. A client sends SET NX PX to all five nodes.",
    );

    let asked = Instant::now();
    let watch = async {
        await_keys(&keys, 2, asked).await?;
        say(began, "Nodes 4 and 5 have set the key, for 10 s.");
        Ok::<(), String>(())
    };
    let (outcome, seen) = tokio::join!(lock.try_acquire(), watch);
    seen?;
    if !matches!(outcome, Err(AcquireError::Unavailable(_))) {
        return Err(format!("the try ended with {outcome:?}"));
    }
    await_keys(&keys, 0, asked).await?;
    let after = asked.elapsed().as_secs_f64();
    say(
        began,
        &format!(
            "Two nodes are no majority, so the client rolls back. Both keys are gone after {after:.1} s."
        ),
    );
    Ok(())
}

/// Waits until there are `wanted` keys. It fails before a key that was set at `since` can have expired.
async fn await_keys(
    keys: &impl Fn() -> Result<usize, String>,
    wanted: usize,
    since: Instant,
) -> Result<(), String> {
    while since.elapsed() < TTL / 2 {
        if keys()? == wanted {
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
    Err(format!("the nodes never had {wanted} keys of the lock"))
}
