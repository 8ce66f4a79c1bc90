//! Faults of one client of a [`Cluster`], while the nodes and the other clients stay healthy.

use futures::FutureExt;

use super::Cluster;
use super::faults::Reset;
use crate::api::client::Client;

impl Cluster {
    /// Ends `client` and its clones as if their process were killed. The nodes see its connections close, but it
    /// releases nothing, so its locks stay taken until their leases expire.
    ///
    /// Your own tasks keep running. To them the client is closed: guards report [`Loss::Closed`](crate::Loss::Closed),
    /// the work of `run` and `lead` is dropped, and calls fail. For a restarted process, make a new client.
    ///
    /// # Panics
    /// If `client` is not a client of this cluster.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorumlock::testing::Cluster;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), quorumlock::AcquireError> {
    /// let cluster = Cluster::with_tokio_clock(3);
    /// let (leader, standby) = (cluster.client(), cluster.client());
    /// let guard = leader.lock("scheduler").acquire().await?;
    /// cluster.crash(&leader);
    /// assert!(standby.lock("scheduler").try_acquire().await.is_err());
    /// let successor = standby.lock("scheduler").acquire().await?; // After the TTL of 10 s.
    /// assert!(successor.is_held() && !guard.is_held());
    /// # Ok(()) }
    /// ```
    #[doc(alias("kill"))]
    #[track_caller]
    pub fn crash(&self, client: &Client) {
        let id = self.id_of(client);
        for node in self.nodes.iter() {
            node.act("", |server, now| {
                server.part(id, true, now);
                server.reset(id, Reset::Before, now);
            });
        }
        // The first poll closes the client. Its releases never arrive, so there is nothing to wait for.
        let _ = client.close().now_or_never();
    }

    /// Cuts `client` and its clones off from all nodes, until [`Cluster::reconnect`]. The client keeps running, and
    /// loses its locks when their leases expire.
    ///
    /// # Panics
    /// If `client` is not a client of this cluster.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorumlock::{Loss, testing::Cluster};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), quorumlock::AcquireError> {
    /// let cluster = Cluster::with_tokio_clock(3);
    /// let client = cluster.client();
    /// let guard = client.lock("job").acquire().await?;
    /// cluster.cut_off(&client);
    /// assert_eq!(guard.lost().await, Loss::Expired);
    /// cluster.reconnect(&client);
    /// assert!(client.lock("job").acquire().await?.is_held());
    /// # Ok(()) }
    /// ```
    #[doc(alias("partition", "isolate"))]
    #[track_caller]
    pub fn cut_off(&self, client: &Client) {
        let id = self.id_of(client);
        for node in self.nodes.iter() {
            node.act("", |server, now| server.part(id, false, now));
        }
    }

    /// Ends [`Cluster::cut_off`]. What was sent in the meantime arrives now. A client that has crashed or was closed
    /// stays cut off.
    ///
    /// # Panics
    /// If `client` is not a client of this cluster.
    #[track_caller]
    pub fn reconnect(&self, client: &Client) {
        let id = self.id_of(client);
        if client.core().is_closed() {
            return;
        }
        for node in self.nodes.iter() {
            node.act("", |server, now| server.mend(id, now));
        }
    }
}
