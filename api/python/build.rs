//! Embeds the modules of the Python package, so that a new module needs no entry in a list.

#![allow(clippy::print_stdout, reason = "a build script talks to cargo on stdout")]

#[path = "src/read.rs"]
#[expect(unreachable_pub, reason = "the library exports the same function")]
mod read;

use std::path::Path;
use std::{env, fs, io};

const PACKAGE: &str = "quorate";

fn main() -> io::Result<()> {
    let out = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?;
    let modules = read::read_modules(Path::new(PACKAGE))?;
    // Watching the folder would rebuild whenever Python writes its caches there. A new module is
    // noticed when another one starts to import it.
    for (path, _) in &modules {
        println!("cargo::rerun-if-changed={PACKAGE}/{path}");
    }
    fs::write(Path::new(&out).join("python_modules.rs"), format!("&{modules:?}"))
}
