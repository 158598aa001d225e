//! Multi-node tests in one process, with real loopback sockets and real files in temporary
//! directories. Each node has its own runtime, so that it can be killed.

mod failures;
mod harness;
mod history;
mod log_size;
mod membership;
mod refusals;
mod restore;
mod single;
mod three;
mod upgrade;
