//! Checks and transformations that run before or after a handler.

pub(crate) mod admission;
pub(crate) mod attempt;
pub(crate) mod auth;
pub(crate) mod compression;
pub(crate) mod csrf;
pub(crate) mod forward;
pub(crate) mod proxy;
pub(crate) mod scope;
pub(crate) mod throttle;
