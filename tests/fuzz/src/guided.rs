//! Hands a target to libFuzzer, which keeps the inputs that reach new code, and goes on from them.
//!
//! `cargo fuzz` does the same for a program of its own, which could not reach the readers that
//! are private, as most are. So the test becomes that program.

#![allow(unsafe_code, reason = "libFuzzer is called as C")]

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

/// Goes on from what is `sound` and from what earlier runs have found. Ends the process.
pub(crate) fn fuzz(target: Target, sound: &[Vec<u8>]) {
    TARGET.set(target).expect("a process has one target");
    let given = |name| std::env::var(name).expect("scripts/fuzz sets it");
    let found = PathBuf::from(given("QUORATE_FUZZ_FOUND"));
    fs::create_dir_all(&found).expect("the folder can be made");
    for (number, input) in sound.iter().enumerate() {
        fs::write(found.join(format!("sound-{number}")), input).expect("an input can be written");
    }
    let arguments = [
        "fuzz".to_owned(),
        format!("-max_total_time={}", given("QUORATE_FUZZ_SECONDS")),
        format!("-timeout={}", INPUT_TIME_MAX.as_secs()),
        format!("-artifact_prefix={}-", found.display()),
        found.display().to_string(),
    ];
    let mut arguments = arguments.map(|text| CString::new(text).expect("it is text").into_raw());
    let mut count = c_int::try_from(arguments.len()).expect("they are few");
    // SAFETY: there are as many arguments as is said, each ends in a zero, and none is freed.
    unsafe { LLVMFuzzerRunDriver(&mut count, &mut arguments.as_mut_ptr(), LLVMFuzzerTestOneInput) };
}
