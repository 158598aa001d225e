//! End-to-end tests that run real processes of the built binary.
//!
//! All modules share one test binary so that it is linked only once. `harness` starts, kills,
//! freezes and partitions processes; `judge` checks the resulting history. A test that needs more
//! than a plain machine offers is skipped with a reason, or fails if `QUORATE_TESTS_COMPULSORY` is
//! set.

mod accidents;
mod alerts;
mod bad_data;
mod bad_input;
mod bundles;
mod chaos;
mod clocks;
mod conformance;
mod copies;
mod damage;
mod dates;
mod deploys;
mod deposed_leader;
mod disk_error;
mod disk_full;
mod disk_stall;
mod dolphin_api;
mod exchanges;
mod failover;
mod formation;
mod harness;
mod history_damage;
mod hop;
mod idempotency;
#[cfg(feature = "sql")]
mod incremental;
mod inputs;
mod judge;
mod lineage;
mod load;
mod lost_disk;
mod members;
mod one_address;
mod outage;
mod output;
mod overlap;
mod partition;
mod power_cut;
mod prometheus;
mod recovery;
mod repair;
mod restart;
mod retention;
mod runbooks;
mod scheduled_times;
mod schedules;
mod secret_sources;
mod slow_clients;
mod slow_machines;
mod storage;
mod strain;
mod submit;
mod tasks;
mod traces;
mod verdict;
mod verify;
mod worker_credentials;
mod worker_life;

use quorate_test_support::{book, site};
