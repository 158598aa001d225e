//! The wire format of the Quorate REST API: the types that the server and the client share.
//!
//! - [`request`] and [`view`] hold the request and response bodies, and [`error`] the error codes.
//! - [`header`], [`page`], [`time`], [`token`] and [`encoding`] define the smaller formats.
//! - [`worker_credential`] defines the credential of a worker, and its proofs.
//! - [`bundle`] packs and unpacks the project files of a workflow.
//! - [`graph`] and [`diff`] render views, so that the CLI and the console show the same result.
//! - With the `schema` feature, which only tests enable, the bodies implement `JsonSchema`.
//!
//! JSON field names and values are stable: they are only ever added, and clients ignore those they
//! do not know. This crate has no network code and no async runtime. Routes and handlers are in
//! `quorate-api`, and the HTTP client is in `quorate-client`.

#[doc(hidden)]
pub mod access;
pub mod artifact_list;
pub mod bundle;
#[doc(hidden)]
pub mod channel;
pub mod cluster;
pub mod diff;
pub mod encoding;
pub mod error;
pub mod graph;
pub mod header;
pub mod page;
pub mod pkce;
#[doc(hidden)]
pub mod placeholder;
#[doc(hidden)]
pub mod previews;
#[doc(hidden)]
pub mod read;
pub mod request;
#[doc(hidden)]
pub mod suggest;
pub mod time;
pub mod token;
pub mod view;
pub mod worker_credential;

/// Released aliases of model types that implement `JsonSchema`. New code imports the model's types.
pub mod schema {
    pub use quorate_model::workflow::{
        CatchUpMode, Hook, OnConflict, OnFailure, OnLost, OnMasterLoss, OnWaitTimeout, ParamKind,
        PoolShare, RepeatedTime, Resources, SkippedTime, TriggerRule,
    };
    pub use quorate_model::{
        AlertKind, AlertRule, BundleId, Containment, InterventionKind, LeaseEnd, ManualAction,
        Name, PauseScope, Role, RunId, Shift,
    };
}
