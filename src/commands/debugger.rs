//! Connects the debugger of a local task to the terminal.
//!
//! A task has no standard input, and a process outside the foreground group cannot read a terminal.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// The variable in which a Python task finds the socket.
pub(super) const VARIABLE: &str = "RUN_TERMINAL";

/// Serves one debugger at a time on a socket in `folder`. Returns its path, if there is a terminal.
pub(super) fn listen(folder: &Path) -> Option<String> {
    let path = io::stdin().is_terminal().then(|| folder.join("terminal"))?;
    let listener = UnixListener::bind(&path).ok()?;
    thread::spawn(move || {
        let current = Arc::new(Mutex::new(None));
        for (number, mut debugger) in listener.incoming().flatten().enumerate() {
            *current.lock().unwrap_or_else(PoisonError::into_inner) = debugger.try_clone().ok();
            // Until a task asks, the input belongs to the shell.
            if number == 0 {
                let current = Arc::clone(&current);
                thread::spawn(move || forward_input(&current));
            }
            // A task that ends closes its socket.
            drop(io::copy(&mut debugger, &mut io::stderr()));
        }
    });
    path.into_os_string().into_string().ok()
}

fn forward_input(current: &Mutex<Option<UnixStream>>) {
    let mut line = [0; 4096];
    while let Ok(length) = io::stdin().read(&mut line) {
        if let Some(debugger) = &mut *current.lock().unwrap_or_else(PoisonError::into_inner) {
            drop(debugger.write_all(if length == 0 { b"quit\n" } else { &line[..length] }));
        }
        if length == 0 && !io::stdin().is_terminal() {
            break;
        }
    }
}
