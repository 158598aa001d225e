//! Commands for Airflow 3 DAG files.
//!
//! The Python package parses the files with the user's Airflow, and generates ordinary workflows.
//! These modules validate them, and pass them to the code of `apply` and `run`.

pub mod apply;
pub mod check;
pub mod folder;
pub(crate) mod past;
mod problem;
pub mod run;
pub mod settings;
