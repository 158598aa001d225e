//! Sends the same values, file names and scripts through every task kind and template, and
//! compares what the receiving program got.

#[cfg(feature = "sql")]
mod copy;
mod coverage;
mod delivery;
mod file_names;
mod files;
mod findings;
pub(crate) mod hosts;
mod parsers;
mod programs;
mod requests;
mod scripts;
#[cfg(feature = "sql")]
mod sql;
mod table;
mod templates;
