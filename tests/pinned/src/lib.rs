//! Compares types and interfaces with the fixtures of each release in `tests/compat`.
//!
//! A crate of its own, so that the unit tests of other crates can check their private types.

mod facts;
mod release;
mod render;
mod sample;
mod schema;
mod variants;

pub use facts::{Facts, REQUIRED};
pub use release::{Release, newest_release, releases};
pub use schema::{api_facts, input_facts};
pub use variants::{Pinned, compare, samples};
