//! The integration tests of the expression crate, in one binary to save link time.

mod checked;
mod convert;
mod cron;
mod dolphinscheduler;
mod expression;
mod limits;
mod shell;
mod times;
