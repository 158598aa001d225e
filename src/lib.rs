//! Quorate: attended by a quorum, and so able to act.

mod arrivals;
mod backend;
mod capacity;
mod cli;
mod cluster_key;
#[cfg(test)]
mod compat_tests;
mod config;
mod copies;
mod courier;
mod failure;
#[cfg(test)]
mod fuzz;
mod http;
mod keyring;
mod leader;
mod link;
mod past;
mod protocol;
mod range;
mod retention;
mod secret;
mod seeds;
mod server;
#[cfg(test)]
mod simulation;
mod tally;
mod telemetry;
mod tokens;
mod vigil;
mod vitals;
mod worker;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main()
}
