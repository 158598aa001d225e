//! Task templates: scripts, hooks against a file-based engine, and the shipped templates.

mod dbt;
mod email;
mod hooks;
mod resume;
mod scripts;
mod shipped;
pub(crate) mod spool;
