//! Signal handlers. Once a handler is installed, its signal no longer terminates the process.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// A listener for Ctrl-C. A signal that arrives while no one is waiting is not lost.
#[derive(Debug)]
pub struct Interrupts(Signal);

impl Interrupts {
    /// Installs the handler.
    ///
    /// # Errors
    ///
    /// Fails if the handler cannot be installed.
    pub fn new() -> io::Result<Self> {
        signal(SignalKind::interrupt()).map(Self)
    }

    /// Waits for the next Ctrl-C.
    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            // No more signals can arrive. Blocking is safe, because callers also wait for something
            // else.
            std::future::pending().await
        }
    }
}

/// The signal that asked the process to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// SIGINT: the user pressed Ctrl-C.
    Interrupt,
    /// SIGTERM, which service managers send both to stop and to restart a process.
    Terminate,
}

/// A listener for SIGINT and SIGTERM.
#[derive(Debug)]
pub struct Stops {
    interrupts: Interrupts,
    terminate: Signal,
}

impl Stops {
    /// Installs the handlers.
    ///
    /// # Errors
    ///
    /// Fails if a handler cannot be installed.
    pub fn new() -> io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { interrupts: Interrupts::new()?, terminate })
    }

    /// Waits for the next stop signal.
    pub async fn next(&mut self) -> Stop {
        tokio::select! {
            () = self.interrupts.next() => Stop::Interrupt,
            _ = self.terminate.recv() => Stop::Terminate,
        }
    }
}
