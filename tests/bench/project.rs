//! W11 and W12: the cost of project files and of passing a large artifact.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_client::{Client, Start, WorkflowRef};
use quorate_model::BundleId;
use quorate_wire::bundle::Writer;

use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{RUN_WITHIN, Result, Scale, now, run, stamp, starts, text};

/// The size of the project: 1,000 files in 20 folders, 20 MiB in total.
const FILES: usize = 1_000;
const FOLDERS: usize = 20;
const FILE_BYTES: usize = (20 << 20) / FILES + 1;

/// A task with files may start later than one without by this many times the duration of `cp -r`.
const COPY_FACTOR_MAX: f64 = 1.5;

/// Passing an artifact may add this many MiB to any process.
const GROWTH_MIB_MAX: f64 = 50.0;

/// Time for the worker to remove the previous working directory, so that samples do not overlap.
const SETTLE: Duration = Duration::from_millis(200);

/// W11: the time from the API call to the first process, for a task with a cached bundle.
pub(crate) async fn bundle_start(scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(1, &[]).await?;
    let client = servers.client()?;
    let [folder, copy, archive, ledger] =
        ["project", "copy", "project.tar", "ledger"].map(|name| servers.folder().join(name));
    let bundle = write_project(&folder, &archive).map_err(text)?;
    client.upload_bundle(bundle, &archive, |_| {}).await.map_err(text)?;
    // The first run fills the worker's cache.
    time_start(&client, &ledger, Some(bundle)).await?;
    let (mut with_files, mut without, mut copies) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..scale.calls {
        with_files.push(time_start(&client, &ledger, Some(bundle)).await?);
        without.push(time_start(&client, &ledger, None).await?);
        copies.push(time_copy(&folder, &copy)?);
    }
    let (without, copy) = (median(&mut without), median(&mut copies));
    let measure = "start with 1,000 cached files, p50";
    Ok(vec![
        Figure::new("W11", 1, measure, median(&mut with_files), "ms")
            .against("cp -r plus a start without files", Some(copy + without))
            .aiming(Goal::TimesYardstick(1.0))
            .within((COPY_FACTOR_MAX * copy + without) * scale.limit_factor),
    ])
}

/// Writes the same files to a folder and to a bundle.
fn write_project(folder: &Path, archive: &Path) -> io::Result<BundleId> {
    let mut writer = Writer::new(File::create(archive)?);
    for number in 0..FILES {
        let parent = format!("{:02}", number * FOLDERS / FILES);
        let path = format!("{parent}/{number:04}.txt");
        let content: Vec<u8> = path.bytes().cycle().take(FILE_BYTES).collect();
        fs::create_dir_all(folder.join(parent))?;
        fs::write(folder.join(&path), &content)?;
        writer.add(&path, false, content.len() as u64, content.as_slice())?;
    }
    Ok(writer.finish()?.0.id)
}

/// Milliseconds from the API call until the task's process runs.
async fn time_start(client: &Client, ledger: &Path, bundle: Option<BundleId>) -> Result<f64> {
    let (name, files, check) = match bundle {
        Some(_) => ("files", "files: .\n", "; test -s 19/0999.txt"),
        None => ("plain", "", ""),
    };
    let source = format!("{files}run: '{}{check}'\n", stamp(ledger));
    let start = Start::of(WorkflowRef::Inline { source, name: name.to_owned() });
    drop(fs::remove_file(ledger));
    let called = now();
    let started = client.start(&Start { bundle, ..start }).await.map_err(text)?;
    let state = client.wait(started.id, RUN_WITHIN).await.map_err(text)?.state.to_string();
    if state != "succeeded" {
        return Err(format!("{name} ended as {state}"));
    }
    tokio::time::sleep(SETTLE).await;
    let started = starts(ledger)?.first().copied().ok_or("nothing was started")?;
    Ok((started - called) * 1_000.0)
}

/// Milliseconds that `cp -r` takes.
fn time_copy(from: &Path, to: &Path) -> Result<f64> {
    let begun = Instant::now();
    let status = Command::new("cp").arg("-r").args([from, to]).status().map_err(text)?;
    let took = begun.elapsed().as_secs_f64() * 1_000.0;
    fs::remove_dir_all(to).map_err(text)?;
    if status.success() { Ok(took) } else { Err("cp failed".to_owned()) }
}

/// W12: passes a large artifact from one node to another and measures the growth in memory.
pub(crate) async fn large_input(scale: Scale) -> Result<Vec<Figure>> {
    let keys = tempfile::NamedTempFile::new().map_err(text)?;
    fs::write(&keys, "5a".repeat(32)).map_err(text)?;
    let servers = Servers::start(3, &["--secret-keys", &keys.path().to_string_lossy()]).await?;
    let client = servers.client()?;
    // A small artifact first, so that loading the code does not count.
    run(&client, "warm-up", passing(1)).await?;
    let before = memory_mib(&servers.pids(), "VmRSS:")?;
    let took = run(&client, "pass", passing(scale.artifact_mib)).await?;
    let peaks = memory_mib(&servers.pids(), "VmHWM:")?;
    let growth = peaks.iter().map(|(pid, peak)| peak - before.get(pid).unwrap_or(&0.0));
    let growth = growth.fold(0.0, f64::max);
    let size = scale.artifact_mib;
    // The worker searches the artifacts of a task that has a secret.
    client.put_secret("KEY", "correct horse battery", None).await.map_err(text)?;
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..6 {
        let source = format!("{}{}", ["secrets: [KEY]\n", ""][round % 2], passing(size));
        times[round % 2].push(run(&client, "pass", source).await?.as_secs_f64());
    }
    let [searched, plain] = times.map(|mut it| median(&mut it));
    Ok(vec![
        Figure::new("W12", 3, &format!("pass {size} MiB between nodes"), took.as_secs_f64(), "s"),
        Figure::new("W12", 3, "largest growth of a process", growth, "MiB").within(GROWTH_MIB_MAX),
        Figure::new("W12", 3, "the same from a task with a secret", searched, "s")
            .against("no secret", Some(plain))
            .aiming(Goal::TimesYardstick(1.1)),
    ])
}

/// A workflow that passes `mib` MiB of incompressible bytes and checks that they arrive.
fn passing(mib: u64) -> String {
    format!(
        r#"tasks:
  - id: produce
    runs_on: {{bench: node-0}}
    run: |
      head -c {mib}M /dev/urandom > large
      cksum < large > sum
    artifacts: [large, sum]
  - id: consume
    needs: produce
    runs_on: {{bench: node-2}}
    inputs: [produce]
    run: test "$(cksum < large)" = "$(cat sum)"
"#
    )
}

/// Reads a field of `/proc/PID/status` for the servers and their children, such as keepers.
pub(crate) fn memory_mib(servers: &[u32], field: &str) -> Result<BTreeMap<u32, f64>> {
    let mut pids = servers.to_vec();
    for server in servers {
        for thread in fs::read_dir(format!("/proc/{server}/task")).map_err(text)?.flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            pids.extend(children.split_whitespace().filter_map(|pid| pid.parse::<u32>().ok()));
        }
    }
    let read = |pid: u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some((pid, value.split_whitespace().next()?.parse::<f64>().ok()? / 1_024.0))
    };
    let found: BTreeMap<u32, f64> = pids.into_iter().filter_map(read).collect();
    match servers.iter().find(|pid| !found.contains_key(pid)) {
        Some(pid) => Err(format!("could not read {field} of server {pid}")),
        None => Ok(found),
    }
}
