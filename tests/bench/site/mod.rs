//! P1: the time, memory and disk space that the deploys of a large site cost.

pub(crate) mod project;

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use project::Project;
use quorate_client::{Start, WorkflowRef};
use quorate_wire::page::Page;
use quorate_wire::view::Put;

use crate::compare::{baseline, subject};
use crate::report::{Figure, Goal, median};
use crate::servers::{Launch, Servers};
use crate::usage::{Memory, disk_mib};
use crate::works::{RUN_WITHIN, Result, Scale, text};

/// The last deploys of a series, whose median time counts.
const TIMED_DEPLOYS: usize = 5;

/// The length of a series that only measures time.
const SHORT_SERIES: usize = 3;

/// One node, and the repository that is deployed to it.
struct Site {
    binary: &'static Path,
    servers: Servers,
    project: Project,
    workflows: usize,
    /// The version that every workflow must have.
    version: u32,
    rest: Duration,
}

/// The cost at the end of a series of deploys.
#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    memory_mib: f64,
    disk_mib: f64,
}

/// The costs after the first deploy, after changes to the shared folder, and then after changes to
/// every workflow file.
struct Costs {
    stages: [Cost; 3],
    /// The seconds that archiving the repository durably takes.
    tar_seconds: f64,
}

const STAGES: [&str; 3] = ["first deploy", "deploy of one shared line", "deploy of every file"];

/// P1: 100 deploys of 1,000 workflows.
pub(crate) async fn deploys(scale: Scale) -> Result<Vec<Figure>> {
    let (workflows, deploys, rewrites) = if scale.is_smoke { (20, 5, 2) } else { (1_000, 100, 5) };
    let own = measure(subject(), workflows, [deploys - 1, rewrites], scale.rest).await?;
    let old = match baseline() {
        Some(binary) => Some(measure(binary, workflows, [SHORT_SERIES, 1], Duration::ZERO).await?),
        None => None,
    };
    let old = |at: usize| old.as_ref().map(|old| old.stages[at]);
    let time = |at: usize| {
        Figure::new("P1", 1, STAGES[at], own.stages[at].seconds, "s")
            .against("tar and fsync of the repository", Some(own.tar_seconds))
            .beside(old(at).map(|cost| cost.seconds))
    };
    let mut figures = vec![time(0), time(1).aiming(Goal::TimesYardstick(3.0)), time(2)];
    let mut growth = |name: &str, of: fn(Cost) -> f64, goal: f64| {
        let [first, shared, rewritten] = own.stages.map(of);
        let figure = |after: String, value| {
            Figure::new("P1", 1, &format!("{name} after {after}"), value, "MiB")
        };
        figures.extend([
            figure("1 deploy".to_owned(), first).beside(old(0).map(of)),
            figure(format!("{deploys} deploys"), shared)
                .against("after 1 deploy", Some(first))
                .aiming(Goal::TimesYardstick(goal)),
            figure(format!("{rewrites} more of every file"), rewritten)
                .against("after 1 deploy", Some(first)),
        ]);
    };
    growth("memory", |cost| cost.memory_mib, 1.3);
    growth("disk", |cost| cost.disk_mib, 3.0);
    Ok(figures)
}

async fn measure(
    binary: &'static Path,
    workflows: usize,
    [shared_changes, rewrites]: [usize; 2],
    rest: Duration,
) -> Result<Costs> {
    let servers = Servers::launch(Launch::of(binary), 1, &[]).await?;
    let project = Project::create(servers.folder(), workflows).map_err(text)?;
    let mut site = Site { binary, servers, project, workflows, version: 0, rest };
    let (tar_seconds, first_text) = (site.time_tar()?, site.project.shared_text().map_err(text)?);
    let first = site.series(1, |_| Ok(())).await?;
    let shared = site.series(shared_changes, Project::change_shared_line).await?;
    site.check_run(1, &first_text).await?;
    site.check_run(site.version, &site.project.shared_text().map_err(text)?).await?;
    let rewritten = site.series(rewrites, Project::change_every_workflow).await?;
    Ok(Costs { stages: [first, shared, rewritten], tar_seconds })
}

impl Site {
    async fn series(
        &mut self,
        deploys: usize,
        change: fn(&mut Project) -> io::Result<()>,
    ) -> Result<Cost> {
        let mut times = Vec::new();
        for _ in 0..deploys {
            change(&mut self.project).map_err(text)?;
            times.push(self.apply()?);
        }
        tokio::time::sleep(self.rest).await;
        Ok(Cost {
            seconds: median(&mut times[deploys.saturating_sub(TIMED_DEPLOYS)..]),
            memory_mib: Memory::of(self.servers.pids()[0])?.resident,
            disk_mib: disk_mib(&self.servers.data_folder(0))?.values().sum(),
        })
    }

    /// Returns the seconds that `quorate apply` takes. Every workflow must get a new version.
    fn apply(&mut self) -> Result<f64> {
        let mut command = Command::new(self.binary);
        command.args(["apply", "-o", "json"]).arg(&self.project.folder).env_clear();
        command.env("HOME", self.servers.folder()).env("QUORATE_ADDR", self.servers.address(0));
        let begun = Instant::now();
        let output = command.output().map_err(text)?;
        let seconds = begun.elapsed().as_secs_f64();
        if !output.status.success() {
            return Err(format!("apply failed: {}", String::from_utf8_lossy(&output.stderr)));
        }
        self.version += 1;
        let page: Page<Put> = serde_json::from_slice(&output.stdout).map_err(text)?;
        let stored = page.items.iter().filter(|put| put.version == self.version).count();
        if stored != self.workflows {
            return Err(format!("only {stored} workflows have version {}", self.version));
        }
        Ok(seconds)
    }

    /// Checks that a run of a version sees the shared folder as it was deployed.
    async fn check_run(&self, version: u32, expected: &str) -> Result<()> {
        let (client, name) = (self.servers.client()?, Project::name(self.workflows - 1));
        let start = Start::of(WorkflowRef::Stored { name, version: Some(version) });
        let started = client.start(&start).await.map_err(text)?;
        client.wait(started.id, RUN_WITHIN).await.map_err(text)?;
        let is_right = fs::read_to_string(&self.project.ledger).is_ok_and(|seen| seen == expected);
        if is_right { Ok(()) } else { Err(format!("version {version} did not run with its files")) }
    }

    fn time_tar(&self) -> Result<f64> {
        let (archive, begun) = (self.servers.folder().join("site.tar"), Instant::now());
        let mut tar = Command::new("tar");
        tar.arg("-cf").arg(&archive).arg(".").current_dir(&self.project.folder);
        if !tar.status().map_err(text)?.success() {
            return Err("tar failed".to_owned());
        }
        File::open(&archive).and_then(|file| file.sync_all()).map_err(text)?;
        let seconds = begun.elapsed().as_secs_f64();
        fs::remove_file(archive).map(|()| seconds).map_err(text)
    }
}
