//! Converts the definitions of other schedulers to Quorate workflows: DolphinScheduler exports,
//! PyDolphinScheduler YAML, crontabs and dkron jobs.
//!
//! The crate does no I/O and reads no clock, so the same inputs give the same project. Every
//! difference from the original goes to the [`report`], and every workflow is validated.
//!
//! # Example
//!
//! ```
//! use quorate_import::{Format, Importer, Options};
//!
//! let text = "30 2 * * * /opt/bin/backup.sh\n";
//! let format = Format::detect(text).expect("this is a crontab");
//! let mut importer = Importer::new(Options::default());
//! importer.add("crontab", text, format, &|_| Err("there are no other files".to_owned()));
//! let project = importer.finish(&mut |_, _| {});
//! assert!(project.files.contains_key("backup.quorate.yaml"));
//! ```

mod assemble;
mod crontab;
mod dkron;
mod dolphin;
mod fields;
pub mod history;
mod importer;
mod job;
mod names;
mod output;
mod password;
mod pyds;
pub mod report;
pub mod rest;
mod settings;
mod yaml;

pub use assemble::Project;
pub use dolphin::{DolphinVersion, live};
pub use importer::{CrontabForm, Format, Importer, Neighbors, Options};
pub use names::namespace_of;
pub use output::File;
