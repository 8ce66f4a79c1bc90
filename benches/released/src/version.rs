//! One interface to both versions of the library.

use std::time::Duration;

use support::bench::today;

pub trait Version: Clone + Send + Sync + 'static {
    const NAME: &str;
    type Guard: Send;

    /// A client with default settings, apart from `node_timeout`.
    fn open(urls: &[String], node_timeout: Option<Duration>) -> Self;
    fn acquire(&self, name: String) -> impl Future<Output = Option<Self::Guard>> + Send;
    fn try_acquire(&self, name: String) -> impl Future<Output = Option<Self::Guard>> + Send;
    fn release(guard: Self::Guard) -> impl Future<Output = bool> + Send;
    fn is_held(guard: &Self::Guard) -> bool;
    fn close(&self) -> impl Future<Output = ()> + Send;
}

macro_rules! version {
    ($version:ident, $name:literal, $library:ident) => {
        #[derive(Clone)]
        pub struct $version($library::Client);

        impl Version for $version {
            const NAME: &str = $name;
            type Guard = $library::Guard;

            fn open(urls: &[String], node_timeout: Option<Duration>) -> Self {
                let mut config = $library::Config::new(urls.to_vec());
                if let Some(timeout) = node_timeout {
                    config = config.node_timeout(timeout);
                }
                Self($library::Client::with_config(config).expect("URLs of our own servers"))
            }

            async fn acquire(&self, name: String) -> Option<Self::Guard> {
                self.0.lock(name).acquire().await.ok()
            }

            async fn try_acquire(&self, name: String) -> Option<Self::Guard> {
                self.0.lock(name).try_acquire().await.ok()
            }

            async fn release(guard: Self::Guard) -> bool {
                guard.release().await.is_ok()
            }

            fn is_held(guard: &Self::Guard) -> bool {
                guard.is_held()
            }

            async fn close(&self) {
                // Locks that are not released in time expire, and their names are not used again.
                let _ = self.0.close().await;
            }
        }
    };
}

version!(Released, "released", release);
version!(Today, "today", today);
