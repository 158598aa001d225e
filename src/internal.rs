//! The items that `tests/simulation` and `tests/cluster` use. They may change in any release.

/// Messages between the leader and workers.
pub mod protocol {
    pub use quorate_runtime::protocol::link::{Link, from_connection};
    pub use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
}

/// The leader's loops and its worker sessions.
pub mod leader {
    pub use quorate_server::caps::Caps;
    pub use quorate_server::leader::{Sessions, run};
}

/// Starts and stops a worker.
pub mod worker {
    pub use quorate_worker::discovery::SeedServers;
    pub use quorate_worker::{Link, Profile, Servers, Worker, WorkerOptions};
}

/// The contract of remote jobs, which the simulated engine implements.
pub mod remote {
    pub use quorate_worker::remote::{
        End, Engine, Fault, Found, Handle, Job, JobContext, Listed, Traits,
    };
}

/// The keeper's protocol, which the simulated keeper implements.
pub mod keeper {
    pub use quorate_runtime::protocol::lease::GRACE_OVERRUN;
    pub use quorate_worker::attempt::{dispatch_of, report};
    pub use quorate_worker::keeper::{
        Abilities, Cause, Confinement, Exit, Invocation, KeeperEvent, KeeperRequest, Key, LASTING,
        LEAD, LOCK, LeaseGrant, LimitRequest, MESSAGE_BYTES_MAX, Memo, Program, Spawn, Status,
        TaskSettings, VERSION, decode, encode,
    };
    pub use quorate_worker::outbox::SavedResults;
    pub use quorate_worker::outbox::journal::pending_attempts;
    pub use quorate_worker::sys::BootNs;
}

/// The sockets between an agent and its keeper.
pub mod sys {
    pub use quorate_worker::sys::{message_pair, receive, send};
}
