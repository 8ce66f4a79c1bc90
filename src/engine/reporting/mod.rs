//! What the engine tells others.
//!
//! | module | what it owns |
//! |---|---|
//! | [`log_event`], [`meters`] | the events and measurements for the application's logs and metrics |
//! | [`announcer`] | the client's entry in the nodes' record of shared settings |
//! | [`reporter`] | what the client publishes about itself for operators |

pub(super) mod announcer;
pub(super) mod log_event;
pub(super) mod meters;
pub(super) mod reporter;
