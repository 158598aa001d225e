//! H6: the list of 5,000 assets that each have a year of dates, against the runs page.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_client::Client;
use serde_json::{from_value, json};

use crate::pages::first_byte;
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{Result, Scale};

const ASSETS_PER_WORKFLOW: usize = 50;
const REQUESTS: usize = 50;

/// Stores a workflow and runs its dates. A page of assets then has one of each of 50 workflows.
async fn fill(
    client: &Client,
    number: usize,
    last_day: &str,
) -> std::result::Result<(), Box<dyn std::error::Error>> {
    let mut source = "schedule: {cron: 0 2 * * *, end: 2025-12-31}\ntasks:\n".to_owned();
    for task in 0..5 {
        let outlets = (task..ASSETS_PER_WORKFLOW).step_by(5).map(|it| format!("t{it:02}_{number}"));
        writeln!(
            source,
            "  - {{id: t{task}, noop: true, outlets: {}}}",
            json!(Vec::from_iter(outlets))
        )?;
    }
    let name = format!("w{number}");
    client.put_workflow(&name, &source, None, None).await?;
    let request = json!({"schedule": name, "from": "2025-01-01", "to": last_day, "parallel": 400});
    let id = client.backfill(&from_value(request)?, &from_value(json!({}))?).await?.id;
    while client.get_backfill(id).await?.succeeded < client.get_backfill(id).await?.instants {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

pub(crate) async fn list(scale: Scale) -> Result<Vec<Figure>> {
    let (workflows, last_day) =
        if scale.is_smoke { (2, "2025-01-10") } else { (100, "2025-12-31") };
    let servers = Servers::start(1, &[]).await?;
    for number in 0..workflows {
        fill(&servers.client()?, number, last_day).await.map_err(|error| error.to_string())?;
    }
    let ((_, address), mut figures) = (servers.leader().await?, Vec::new());
    // The counts of a workflow are kept only once its runs have left the live state.
    tokio::time::sleep(scale.rest).await;
    for (name, path) in
        [("list of assets", "/assets"), ("assets that need a repair", "/assets?open=true")]
    {
        let (first, mut own, mut runs) =
            (first_byte(&address, path).await?, Vec::new(), Vec::new());
        for _ in 0..REQUESTS {
            own.push(first_byte(&address, path).await?);
            runs.push(first_byte(&address, "/runs").await?);
        }
        let figure = |name: &str, ms| {
            Figure::new("H6", 1, name, ms, "ms")
                .against("the runs page", Some(median(&mut runs.clone())))
        };
        figures.push(figure(name, median(&mut own)).aiming(Goal::TimesYardstick(3.0)));
        figures.push(figure(&format!("{name}, first view"), first));
    }
    Ok(figures)
}
