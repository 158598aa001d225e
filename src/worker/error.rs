//! The reasons why a worker or an attempt cannot start.

use std::io;
use std::path::PathBuf;

/// Why a worker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another worker uses the directory.
    #[error("another worker is already running in {0}; stop it or use a different directory")]
    InUse(PathBuf),
    /// The directory path cannot be stored in an environment variable.
    #[error("the path of worker directory {0} is not valid UTF-8; use a different directory")]
    NotUtf8(PathBuf),
    /// The directory cannot be used.
    #[error("cannot use worker directory {0}")]
    Directory(PathBuf, #[source] io::Error),
    /// Tasks cannot run as a user that the settings allow.
    #[error("cannot run tasks as user {0:?}: {1}; correct --task-user or --namespace-user")]
    User(String, String),
    /// A flag, its value, and the reason why the value is unusable.
    #[error("cannot use {0} {1:?}: {2}")]
    Setting(&'static str, String, String),
}

/// Why an attempt could not be started.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The task itself is the cause, so no worker could start it.
    Task(String),
    /// This machine is the cause. The attempt may start elsewhere or later.
    Machine(io::Error),
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self::Task(reason)
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::Machine(error)
    }
}
