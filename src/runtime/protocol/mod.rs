//! The contract between the leader and workers: session messages, the channels that carry them,
//! and the handling of secret values in transit.
//!
//! The server and the worker share only this layer and those below it. The bytes of the messages
//! are frozen, because the two ends may run different releases. This layer holds no state and makes
//! no decisions.

pub mod allowance;
pub mod credential;
#[cfg(test)]
mod fuzz;
pub mod job;
pub mod journal;
pub mod lease;
pub mod link;
pub mod mask;
pub mod messages;
pub mod presence;
pub mod project;
pub mod secret;
pub mod sql;
pub mod status;
