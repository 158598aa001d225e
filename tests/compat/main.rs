//! Compatibility with each release in `tests/pinned/releases.txt`, checked against its fixtures in
//! `vFORMAT/`.
//!
//! The released binaries wrote the fixtures. Tests work on copies and never rewrite them, whatever
//! `UPDATE_GOLDENFILES` says. A failure here means that an upgrade would break: fix the code.

mod conversion;
mod dates;
mod examples;
mod format_2;
mod format_3;
mod format_4;
mod format_5;
mod harness;
mod import_order;
mod interfaces;
mod newer_backup;
mod replay;
mod stored;
mod variants;
