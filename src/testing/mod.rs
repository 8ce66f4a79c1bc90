//! In-memory nodes and a manual clock, for testing services that use locks.
//!
//! Needs the feature `test-util`. Everything but the servers and the network is the real library:
//! the same queues, rounds, extensions and errors.
//!
//! ```
//! # futures::executor::block_on(async {
//! use quorumlock::testing::Cluster;
//! use quorumlock::AcquireError;
//!
//! let cluster = Cluster::new(5);
//! let (here, there) = (cluster.client(), cluster.client());
//! let guard = here.lock("job").acquire().await?;
//! assert!(matches!(there.lock("job").try_acquire().await, Err(AcquireError::Contended(_))));
//!
//! for node in 0..3 {
//!     cluster.node(node).kill();
//! }
//! assert!(matches!(there.lock("job").try_acquire().await, Err(AcquireError::Unavailable(_))));
//! drop(guard);
//! # Ok::<(), AcquireError>(()) }).unwrap();
//! ```

mod audit;
#[cfg(feature = "_simulation")]
#[doc(hidden)]
pub mod bare;
mod client_faults;
mod clock;
mod cluster;
mod data;
mod faults;
#[cfg(feature = "_simulation")]
#[doc(hidden)]
pub mod fuzz;
mod journal;
mod name;
mod network;
mod node;
mod pipe;
mod queue_scripts;
mod redis;
mod resp;
mod rng;
mod scripts;
mod server;
mod settings_script;
mod sorted_sets;
mod wall_clock;
#[cfg(feature = "_simulation")]
#[doc(hidden)]
pub mod world;

pub use clock::Clock;
pub use cluster::Cluster;
pub use node::Node;
