//! H1: the console's home page with few and with many waiting runs.

use std::path::Path;

use quorate_client::Client;

use crate::compare::in_turn;
use crate::http::get_ms;
use crate::load::{self, SHELL};
use crate::report::{Figure, Goal, median};
use crate::servers::{Launch, Servers};
use crate::works::{Result, Scale, text};

/// The target for the time with ten times as many runs, relative to the time with few.
const FACTOR_MAX: f64 = 1.5;

pub(crate) async fn home_page(scale: Scale) -> Result<Vec<Figure>> {
    in_turn(async |binary| measure(binary, scale).await).await
}

async fn measure(binary: &'static Path, scale: Scale) -> Result<Vec<Figure>> {
    let (few, many) = (scale.waiting / 10, scale.waiting);
    let servers = [with_waiting(binary, few).await?, with_waiting(binary, many).await?];
    let mut took = [Vec::new(), Vec::new()];
    for _ in 0..scale.calls {
        for (servers, took) in servers.iter().zip(&mut took) {
            took.push(get_ms(servers.address(0), "/", 1).await?);
        }
    }
    let [with_few, with_many] = took.map(|mut took| median(&mut took));
    let new = |runs, ms| Figure::new("H1", 1, &format!("home page, {runs} waiting runs"), ms, "ms");
    Ok(vec![
        new(few, with_few),
        new(many, with_many)
            .against(&format!("{few} runs"), Some(with_few))
            .aiming(Goal::TimesYardstick(FACTOR_MAX)),
    ])
}

pub(crate) async fn with_waiting(binary: &'static Path, runs: u64) -> Result<Servers> {
    let servers = Servers::launch(Launch::of(binary), 1, &["--no-worker"]).await?;
    load::put_workflows(&servers, SHELL).await?;
    add_waiting(&servers, runs).await?;
    Ok(servers)
}

/// Starts `runs` runs on servers that have no worker, and checks that they all wait.
pub(crate) async fn add_waiting(servers: &Servers, runs: u64) -> Result<()> {
    load::fill(&servers.leader().await?.1, 0..runs).await?;
    let cluster = Client::new([servers.leader().await?.1]).map_err(text)?.cluster().await;
    let waiting = cluster.map_err(text)?.runs_live as u64;
    if waiting == runs { Ok(()) } else { Err(format!("{waiting} of {runs} runs are waiting")) }
}
