//! "Run a job once per period" in docs/recipes.md.

pub fn start_reports(client: &quorumlock::Client) {
    let hour = std::time::Duration::from_hours(1);
    let job = client.lock("report").max_hold(hour / 3).once_per(hour);
    tokio::spawn(job.run_forever(async |_held| anyhow::Ok(())));
}
