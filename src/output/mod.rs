//! Storage of task logs and artifacts: range reads, replicas on other nodes, and retention.
//!
//! These files never enter the Raft log, so losing them cannot change the result of a run. Workers
//! write the originals and servers hold the replicas. Capturing output is the worker's job.

pub(crate) mod range;
pub(crate) mod replicas;
pub(crate) mod retention;
