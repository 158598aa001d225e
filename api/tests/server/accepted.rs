//! `accept_warnings` while a rollback is still possible.

use quorate_model::command::UpgradeCluster;
use quorate_model::{Command, FormatVersion};
use serde_json::json;

use crate::site::Site;

#[tokio::test]
async fn key_is_stored_only_after_the_upgrade() {
    let upgrade = |to| Command::UpgradeCluster(UpgradeCluster { to, release_hold: false });
    for list in ["[unused-bind]", "[]", "null"] {
        let (site, file) = (Site::new(), format!("accept_warnings: {list}\nrun: x"));
        let bulk = json!({"workflows": [{"name": "b", "expected_version": 0, "source": file}]});
        site.bare.commit(upgrade(FormatVersion::V4));
        site.put_yaml("/v1/workflows/a", &[], &file).await.refused(409, "upgrade-required");
        site.post("/v1/bulk/workflows/put", &bulk).await.refused(409, "upgrade-required");
        site.put_yaml("/v1/workflows/c", &[], "run: echo accept_warnings").await.is(201);
        site.bare.commit(upgrade(FormatVersion::V5));
        site.put_yaml("/v1/workflows/a", &[], &file).await.is(201);
        site.post("/v1/bulk/workflows/put", &bulk).await.is(200);
    }
}
