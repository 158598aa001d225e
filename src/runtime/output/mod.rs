//! Storage of task logs and artifacts: range reads, replicas on other nodes, and retention.
//!
//! Only their checksums enter the Raft log. A loss affects a run only if a task takes the files as
//! inputs, and that task then fails. Workers write the originals and servers hold the replicas.
//! Capturing output is the worker's job.

pub mod copies;
pub mod directory;
pub mod external;
pub mod holdings;
pub mod local_copy;
pub mod manifest;
pub mod range;
pub mod replicas;
pub mod retention;
pub mod saved;
