//! The integration tests of the expression crate, in one binary to save link time.

mod checked;
mod cron;
mod declared;
mod dolphinscheduler;
mod expression;
mod limits;
mod shell;
mod times;
mod typing;
