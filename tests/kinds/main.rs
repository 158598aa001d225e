//! The kinds of task that are no program of somebody else, as a user meets them: the built
//! binary, a workflow file, and a server on the other side that keeps what it was asked.

#![expect(clippy::unwrap_used, reason = "where a test cannot go on, it fails")]

mod database;
mod fence;
#[allow(dead_code, reason = "none of these takes all of the machine")]
#[path = "../cluster/harness/gate.rs"]
mod gate;
mod http;
mod job;
mod site;
#[cfg(feature = "sql")]
mod sql;
mod tls;
#[allow(dead_code, reason = "a terminal is good for more than these tests do at it")]
#[path = "../cli/user.rs"]
mod user;
mod whole;
#[cfg(not(feature = "sql"))]
mod without;
