//! H4: the demand for workers with many queued tasks.

use quorate_client::WorkerDescription;

use crate::compare::subject;
use crate::home::with_waiting;
use crate::http::get_ms;
use crate::report::{Figure, Goal, median};
use crate::works::{Result, Scale, text};

/// The target, relative to the runs page.
const FACTOR_MAX: f64 = 3.0;

pub(crate) async fn demand(scale: Scale) -> Result<Vec<Figure>> {
    let servers = with_waiting(subject(), scale.waiting).await?;
    // By default, the answer has up to 100 workers with 16 slots each.
    let needed = servers.client()?.demand(&WorkerDescription::default()).await.map_err(text)?;
    if needed.workers as u64 != scale.waiting.div_ceil(16).min(100) {
        return Err(format!("{} tasks ask for {} workers", scale.waiting, needed.workers));
    }
    let (mut own, mut runs) = (Vec::new(), Vec::new());
    for _ in 0..scale.calls {
        own.push(get_ms(servers.address(0), "/v1/demand", 1).await?);
        runs.push(get_ms(servers.address(0), "/runs", 1).await?);
    }
    let what = format!("demand, {} queued tasks", scale.waiting);
    let figure = Figure::new("H4", 1, &what, median(&mut own), "ms");
    let figure = figure.against("runs page", Some(median(&mut runs)));
    Ok(vec![figure.aiming(Goal::TimesYardstick(FACTOR_MAX))])
}
