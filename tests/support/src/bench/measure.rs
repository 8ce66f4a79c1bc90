//! Settings from the environment, and measurements of the process and the machine.

use std::{env, fs, str::FromStr, time::Duration};

/// The variable that sets the seed, to repeat the order of an earlier run.
const SEED_ENV: &str = "QUORUMLOCK_BENCH_SEED";

/// Whether this is `cargo bench`. Under `cargo test` a benchmark runs only as a smoke test.
pub fn is_measured() -> bool {
    env::args().any(|argument| argument == "--bench")
}

/// Reads a whole number from the environment variable. The default is `measured` under `cargo bench`, and `shown` under
/// `cargo test`.
///
/// # Panics
///
/// If the variable is set to anything but a whole number.
pub fn setting<T: FromStr>(variable: &str, measured: T, shown: T) -> T {
    match env::var(variable) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{variable} must be a whole number, not {text:?}")),
        Err(_) if is_measured() => measured,
        Err(_) => shown,
    }
}

/// Sorts `values`, which must not be empty, and returns the quantile `share`.
pub fn quantile(values: &mut [Duration], share: f64) -> Duration {
    values.sort_unstable();
    let last = values.len() - 1;
    values[((last as f64) * share).round() as usize]
}

/// The seed of this run.
///
/// # Panics
///
/// If `QUORUMLOCK_BENCH_SEED` is not a number.
pub fn seed() -> u64 {
    match env::var(SEED_ENV) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{SEED_ENV} must be a whole number, not {text:?}")),
        Err(_) => getrandom::u64().expect("a random number from the operating system"),
    }
}

/// The CPU time of this process, all threads and the kernel's share included.
pub fn cpu_time() -> Duration {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: getrusage fills the struct that it is given; all zeroes are a valid rusage.
    let usage = unsafe {
        assert_eq!(libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()), 0);
        usage.assume_init()
    };
    [usage.ru_utime, usage.ru_stime]
        .iter()
        .map(|time| {
            let seconds = u64::try_from(time.tv_sec).expect("no negative CPU time");
            let micros = u64::try_from(time.tv_usec).expect("no negative CPU time");
            Duration::from_secs(seconds) + Duration::from_micros(micros)
        })
        .sum()
}

/// The load averages of the machine, or a dash where /proc is missing.
pub fn load_average() -> String {
    fs::read_to_string("/proc/loadavg").map_or_else(
        |_| "–".to_owned(),
        |text| text.split(' ').take(3).collect::<Vec<_>>().join(" "),
    )
}

/// The resident set size of this process, in bytes.
pub fn resident() -> u64 {
    let text = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = text.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    pages.unwrap_or(0) * 4096
}

/// The peak resident set size of this process, in bytes.
pub fn peak_resident() -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kilobytes.unwrap_or(0) * 1024
}
