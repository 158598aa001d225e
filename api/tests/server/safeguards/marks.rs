//! Reruns that count failed tasks as succeeded.

use serde_json::json;

use super::{Office, bypasses, refused, started};

#[tokio::test]
async fn rerun_cannot_mark_its_way_around_an_approval() {
    let office = Office::paying().await;
    let mark = |task: &str| json!({"mark_success": {task: {}}});
    let rejected = office.answered("reject").await;
    refused(&office.retry(rejected, mark("ok")).await, "only ann or an admin");
    let cancelled = started(&office.submit(json!({})).await);
    office.succeed(cancelled, 0, "{}");
    office.post(&office.bob, &format!("/v1/runs/{cancelled}/cancel"), json!({})).await.is(202);
    bypasses(&office.retry(cancelled, mark("prepare")).await);

    // The approval is still asked after a marked task that precedes it.
    let failed = started(&office.submit(json!({})).await);
    office.fail(failed, 0);
    let rerun = started(&office.retry(failed, mark("build")).await);
    office.act(&office.ann, rerun, "ok/approve").await.is(200);
    let approved = office.answered("approve").await;
    office.fail(approved, 3);
    office.retry(approved, mark("pay")).await.is(201);
}
