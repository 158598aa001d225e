//! The integration tests of the state machine, in one binary to save link time.

mod date_order;
mod deploys;
mod flows;
mod forecast;
mod fuzz;
#[cfg(debug_assertions)]
mod growth;
mod jobs;
mod life_cycle;
mod log_time;
mod moves;
mod performance;
mod poison;
mod project;
mod random_commands;
mod reasons;
mod replicas;
mod rng;
mod script;
mod shares;
mod simulation;
mod task_rules;
mod testscripts;
mod turns;
mod versions;
mod world;

use quorate_test_notation::{notation, schedule_notation, workloads};
