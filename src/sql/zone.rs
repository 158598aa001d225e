//! Applies a task's `timezone` to its session.

use quorate_spec::sql::{Dialect, SERVER_ZONE};

use super::session::Session;
use quorate_runtime::task::{Failure, log_line};

/// Sets the zone. SQLite gets it when it is opened, and other JDBC drivers from their JVM.
pub(super) async fn set<S: Session>(session: &mut S, zone: &str) -> Result<(), Failure> {
    let dialect = session.dialect();
    if zone == SERVER_ZONE && dialect.is_mysql() {
        return Ok(());
    }
    if quorate_expression::Zone::named(zone).is_none() {
        return Err(Failure::invalid(format!(
            "`timezone: {zone}` does not work on this database; name a zone such as Asia/Shanghai"
        )));
    }
    if dialect == Dialect::Postgres {
        return session.command(&format!("SET TIME ZONE '{zone}'")).await;
    }
    if dialect == Dialect::Hive {
        return set_on_hive(session, zone).await;
    }
    if !dialect.is_mysql() {
        return Ok(());
    }
    // An offset needs no time zone tables.
    let zone = if zone == "UTC" { "+00:00" } else { zone };
    let mut done = session.command(&format!("SET time_zone = '{zone}'")).await;
    if let Some(offset) =
        inherited_offset(zone).filter(|_| done.as_ref().is_err_and(|it| !it.is_transient()))
    {
        done = session.command(&format!("SET time_zone = '{offset}'")).await;
    }
    done.map_err(|failure| {
        if failure.is_transient() {
            return failure;
        }
        Failure::invalid(format!(
            "{}; load the server's time zone tables, or set `timezone: server`",
            failure.message()
        ))
    })
}

/// Hive and Spark each ignore the other's setting. Hive before 3 refuses its own.
async fn set_on_hive<S: Session>(session: &mut S, zone: &str) -> Result<(), Failure> {
    for setting in ["spark.sql.session.timeZone", "hive.local.time.zone"] {
        match session.command(&format!("SET {setting}={zone}")).await {
            Err(failure) if session.ping().await.is_ok() => {
                let why = failure.message();
                log_line(format_args!(
                    "note: the server refused {setting}={zone}, so it may use its own zone: {why}"
                ));
            }
            done => done?,
        }
    }
    Ok(())
}

/// The offset of the workflow's zone, if its clocks never change. The task did not ask for the zone,
/// so it should not need the server's tables.
fn inherited_offset(zone: &str) -> Option<String> {
    std::env::var(quorate_runtime::protocol::sql::SESSION_ZONE_VARIABLE)
        .ok()
        .filter(|it| it == zone)?;
    let (zone, now) =
        (jiff::tz::TimeZoneDatabase::bundled().get(zone).ok()?, jiff::Timestamp::now());
    zone.following(now)
        .next()
        .is_none()
        .then(|| now.to_zoned_datetime(zone.clone()).strftime("%:z").to_string())
}
