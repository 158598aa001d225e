//! Commands that explain Quorate: help topics, man pages and completion.

pub(crate) mod about;
pub(crate) mod complete;
pub(crate) mod env_vars;
#[cfg(test)]
mod pages;
pub(crate) mod reference;
pub(crate) mod usage;
