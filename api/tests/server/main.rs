//! Tests of every route's responses and errors, over an in-memory backend.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod amend;
mod bare;
mod budgets;
mod bulk;
mod bundle_store;
mod bundles;
mod channels;
mod client;
mod console;
mod control;
mod crowd;
mod dates;
mod dependencies;
mod editor;
mod events;
#[path = "../../../tests/api/exchange.rs"]
mod exchange;
mod exchanges;
mod files;
mod jobs;
mod kinds;
mod limits;
mod listing;
mod lists;
mod live;
mod names;
mod nested;
mod openapi;
mod origins;
mod pages;
mod pause;
mod pictures;
mod pools;
mod proxy;
mod refusals;
mod runs;
mod safeguards;
mod schedules;
mod settings;
mod site;
mod teams;
mod throttle;
mod triggers;
mod unscheduled;
mod users;
mod workflows;
