//! Runs a target under libFuzzer, for coverage-guided fuzzing.
//!
//! `cargo fuzz` builds a separate binary, which could not reach the mostly private parsers. The
//! test binary therefore calls libFuzzer itself.

#![allow(unsafe_code, reason = "libFuzzer has a C interface")]

use std::ffi::{CString, c_char, c_int};
use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;

use crate::{INPUT_TIME_MAX, Target};

unsafe extern "C" {
    fn LLVMFuzzerTestOneInput(input: *const u8, length: usize) -> c_int;
    fn LLVMFuzzerRunDriver(
        count: &mut c_int,
        arguments: &mut *mut *mut c_char,
        target: unsafe extern "C" fn(*const u8, usize) -> c_int,
    ) -> c_int;
}

static TARGET: OnceLock<Target> = OnceLock::new();

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    TARGET.wait()(input);
});

/// Fuzzes from the `valid` inputs and those that earlier runs found. Exits the process.
pub(crate) fn fuzz(target: Target, valid: &[Vec<u8>]) {
    TARGET.set(target).expect("a process has one target");
    let given = |name| std::env::var(name).expect("scripts/fuzz sets it");
    let found = PathBuf::from(given("QUORATE_FUZZ_FOUND"));
    fs::create_dir_all(&found).expect("the folder can be made");
    for (number, input) in valid.iter().enumerate() {
        fs::write(found.join(format!("sound-{number}")), input).expect("an input can be written");
    }
    let arguments = [
        "fuzz".to_owned(),
        format!("-max_total_time={}", given("QUORATE_FUZZ_SECONDS")),
        format!("-timeout={}", INPUT_TIME_MAX.as_secs()),
        format!("-artifact_prefix={}-", found.display()),
        found.display().to_string(),
    ];
    let mut arguments = arguments.map(|text| CString::new(text).expect("no NUL byte").into_raw());
    let mut count = c_int::try_from(arguments.len()).expect("the count fits");
    // SAFETY: `count` is the number of arguments, each is NUL-terminated, and none is freed.
    unsafe { LLVMFuzzerRunDriver(&mut count, &mut arguments.as_mut_ptr(), LLVMFuzzerTestOneInput) };
}
