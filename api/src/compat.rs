//! Old names of public items, kept so that existing code compiles. Do not use them in new code.

pub(crate) mod backend {
    #[doc(hidden)]
    pub use crate::backend::ByteStream as Pieces;
    #[doc(hidden)]
    pub use crate::backend::CommittedEntry as Logged;
    #[doc(hidden)]
    pub use crate::backend::ConsistencyCheck as Agreement;
    #[doc(hidden)]
    pub use crate::backend::LogReadError as PastError;
    #[doc(hidden)]
    pub use crate::backend::MetricsSample as Vital;
    #[doc(hidden)]
    pub use crate::backend::WorkerLiveness as Attendance;
}

pub(crate) mod channel {
    #[doc(hidden)]
    pub use crate::channel::AlertPayload as Letter;
    #[doc(hidden)]
    pub use crate::channel::OutboundRequest as Telling;
    #[doc(hidden)]
    pub use crate::channel::RequestTemplate as Form;
    #[doc(hidden)]
    pub use crate::channel::SignatureScheme as Seal;
    #[doc(hidden)]
    pub use crate::channel::Transport as Way;
}
