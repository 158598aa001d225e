//! X5: a new node joins a large site.

use std::time::Duration;

use quorate_client::Client;

use super::{Cost, Meter, quorate};
use crate::servers::{Servers, eventually};
use crate::site::project::Project;
use crate::works::{Result, text};

/// Measures until the node votes and has the project files.
pub(super) async fn join(workflows: usize) -> Result<Cost> {
    let mut servers = Servers::start(1, &[]).await?;
    let project = Project::create(servers.folder(), workflows).map_err(text)?;
    quorate(&servers, &["apply", &project.folder.to_string_lossy()])?;
    let old = servers.client()?;
    let bundle = old.bundles().await.map_err(text)?.pop().ok_or("the site has no bundle")?;
    let [original, copy] =
        [0, 1].map(|node| servers.data_folder(node).join(format!("bundles/{}", bundle.id)));
    let archive = std::fs::read(original).map_err(text)?;

    let meter = Meter::start(&servers)?;
    servers.add().await?;
    eventually("the new node has the project files", Duration::from_millis(10), async || {
        Ok(std::fs::read(&copy).is_ok_and(|bytes| bytes == archive))
    })
    .await?;
    let new = Client::new([servers.address(1).to_owned()]).map_err(text)?;
    // This read waits until the node has applied the whole log.
    new.workflow(&Project::name(0)).await.map_err(text)?;
    let cost = meter.stop(&servers)?;

    servers.kill(0);
    let new = new.with_stale(true);
    for name in (0..workflows).map(Project::name) {
        let file = std::fs::read_to_string(project.folder.join(format!("{name}.yaml")));
        if new.workflow(&name).await.map_err(text)?.source != file.map_err(text)? {
            return Err(format!("{name} differs on the new node"));
        }
    }
    Ok(cost)
}
