//! Storage of task logs and artifacts: range reads, replicas on other nodes, and retention.
//!
//! These files never enter the Raft log. Losing them affects a run only if a task takes them as
//! inputs, and that task then fails. Workers write the originals and servers hold the replicas.
//! Capturing output is the worker's job.

pub mod external;
pub mod manifest;
pub mod range;
pub mod replicas;
pub mod retention;
