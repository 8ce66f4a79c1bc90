//! "Fill a cache once" in docs/recipes.md. This is the part to copy into a service.

use redis::{AsyncCommands, RedisResult, aio::MultiplexedConnection};

pub async fn prices<Q: Future<Output = anyhow::Result<String>>>(
    client: &quorumlock::Client,
    cache: &MultiplexedConnection,
    wait: std::time::Duration,
    query: impl Fn() -> Q,
) -> anyhow::Result<String> {
    let fill = async |_held| {
        let prices = query().await?;
        let _: RedisResult<()> = cache.clone().set_ex("demo:prices", &prices, 60).await;
        Ok(prices)
    };
    let look = || async {
        match cache.clone().get("demo:prices").await {
            Ok(found) => Ok(found),
            Err(_) => fill(None).await.map(Some), // Waiting is useless without a cache.
        }
    };
    let lock = client.lock("prices").wait(wait).fail_open();
    match lock.fill_once(look, fill).await {
        Err(error) if error.is_retryable() => fill(None).await, // The wait has ended.
        outcome => outcome?,
    }
}
