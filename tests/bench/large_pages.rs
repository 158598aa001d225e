//! H3: the console's pages of a loop with 10,000 items, and of a dbt task with 2,000 nodes.

use std::time::Duration;

use crate::http::{get, get_ms};
use crate::pages::{start, submit};
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{Result, Scale, text};

/// The target for a repeated view, relative to the runs page.
const FACTOR_MAX: f64 = 3.0;

/// Enough runs to fill the runs page.
const RUNS: usize = 50;

/// A finished run moves to the history after 10 s, and is then slower to read.
const ARCHIVED_AFTER: Duration = Duration::from_secs(12);

const LOOP: &str = "tasks: [{id: a, noop: true, for_each: {items: '${{ range(10000) | list }}'}}]";

/// Writes the files of 2,000 models with 2 kB of SQL each. One of them has failed.
const DBT: &str = r#"tasks:
- id: a
  shell: python
  artifacts: [run_results.json, manifest.json]
  run: |
    import json
    ids, sql = [f"model.p.orders_{at}" for at in range(2000)], "select 1\n" * 230
    results = [
        dict(unique_id=it, status="error" if it == ids[99] else "success", compiled_code=sql)
        for it in ids
    ]
    nodes = {
        it: dict(compiled_code=sql, raw_code=sql, depends_on=dict(nodes=ids[at // 3 : at // 2][:3]))
        for at, it in enumerate(ids)
    }
    open("run_results.json", "w").write(json.dumps(dict(results=results)))
    open("manifest.json", "w").write(json.dumps(dict(nodes=nodes)))
"#;

pub(crate) async fn large_pages(scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(1, &[]).await?;
    let (address, client) = (servers.address(0), servers.client()?);
    let items = submit(&client, "loop", LOOP).await?;
    client.wait(items, Duration::from_secs(300)).await.map_err(text)?;
    let mut dbt = String::new();
    for _ in 0..7 {
        dbt = start(&client, "dbt", DBT).await?;
    }
    for _ in 0..RUNS {
        start(&client, "small", "tasks: [{id: a, noop: true}]").await?;
    }
    tokio::time::sleep(ARCHIVED_AFTER).await;
    let pages = [
        ("loop of 10,000 items", format!("/runs/{items}/tasks/a"), "10000 items"),
        ("dbt task of 2,000 nodes", format!("/runs/{dbt}/tasks/a/models"), "of 2000 nodes"),
    ];
    let mut figures = Vec::new();
    for (what, path, proof) in pages {
        let first = get_ms(address, &path, 1).await?;
        if !get(address, &path).await?.contains(proof) {
            return Err(format!("{path} does not show {proof:?}"));
        }
        let (mut own, mut runs) = (Vec::new(), Vec::new());
        for _ in 0..scale.calls {
            own.push(get_ms(address, &path, 1).await?);
            runs.push(get_ms(address, "/runs", 1).await?);
        }
        let runs = Some(median(&mut runs));
        let new = |what: &str, ms| Figure::new("H3", 1, what, ms, "ms").against("runs page", runs);
        figures.push(new(what, median(&mut own)).aiming(Goal::TimesYardstick(FACTOR_MAX)));
        figures.push(new(&format!("{what}, first view"), first));
    }
    Ok(figures)
}
