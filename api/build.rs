//! Embeds the modules of the Python package, so that a new module needs no entry in a list.

#![allow(clippy::print_stdout, reason = "a build script talks to cargo on stdout")]

#[path = "src/python/read.rs"]
#[expect(unreachable_pub, reason = "the library exports the same function")]
mod read;

use std::path::Path;
use std::{env, fs, io};

const PACKAGE: &str = "python/quorate";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={PACKAGE}");
    let out = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?;
    let modules = read::read_modules(Path::new(PACKAGE))?;
    fs::write(Path::new(&out).join("python_modules.rs"), format!("&{modules:?}"))
}
