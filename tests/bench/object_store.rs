//! W13: the cost of passing a large artifact through the object store.

use std::fs;
use std::time::{Duration, Instant};

use quorate_test_support::minio::{BUCKET, Minio, files_under};

use crate::project::memory_mib;
use crate::report::Figure;
use crate::servers::Servers;
use crate::works::{RUN_WITHIN, Result, Scale, run, text};

/// Passing an artifact may add this many MiB to any process.
const GROWTH_MIB_MAX: f64 = 64.0;

/// W13: uploads an artifact, deletes its local copies, and gives it to a task on another node.
pub(crate) async fn large_artifact(scale: Scale) -> Result<Vec<Figure>> {
    let Some(minio) = Minio::start(None) else {
        println!("W13 is skipped, because MinIO is not installed; see .ci/install");
        return Ok(Vec::new());
    };
    let flags = format!("--object-store s3://{BUCKET} {}", minio.flags());
    let servers = Servers::start(3, &Vec::from_iter(flags.split(' '))).await?;
    // A small artifact first, so that loading the code does not count.
    pass(&servers, &minio, 1).await?;
    let (before, size) = (memory_mib(&servers.pids(), "VmRSS:")?, scale.artifact_mib);
    let (up, down) = pass(&servers, &minio, size).await?;
    let peaks = memory_mib(&servers.pids(), "VmHWM:")?;
    let growth = peaks.iter().map(|(pid, peak)| peak - before.get(pid).unwrap_or(&0.0));
    let growth = growth.fold(0.0, f64::max);
    Ok(vec![
        Figure::new("W13", 3, &format!("write and upload {size} MiB"), up, "s"),
        Figure::new("W13", 3, "read it from the store as an input", down, "s"),
        Figure::new("W13", 3, "largest growth of a process", growth, "MiB").within(GROWTH_MIB_MAX),
    ])
}

/// Returns the seconds until the store had the artifact, and from then until the run ended.
async fn pass(servers: &Servers, minio: &Minio, mib: u64) -> Result<(f64, f64)> {
    let gate = servers.folder().join(format!("gate-{mib}"));
    let source = format!(
        r#"tasks:
  - id: produce
    runs_on: {{bench: node-0}}
    run: head -c {mib}M /dev/urandom | tee large | cksum > sum
    artifacts: [large, sum]
  - {{id: gate, needs: produce, run: 'until test -e {}; do sleep 0.1; done'}}
  - id: consume
    needs: [produce, gate]
    runs_on: {{bench: node-2}}
    inputs: [produce]
    run: test "$(cksum < large)" = "$(cat sum)"
"#,
        gate.display()
    );
    let (client, begun, known) = (servers.client()?, Instant::now(), minio.keys());
    let evict = async {
        // The first segment is written last.
        let is_first = |key: &String| {
            key.contains("/artifacts/") && key.ends_with("/000000") && !key.contains("/sums/")
        };
        while !minio.keys().iter().any(|key| is_first(key) && !known.contains(key)) {
            if begun.elapsed() > RUN_WITHIN {
                return Err("the artifact was not uploaded".to_owned());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let uploaded = begun.elapsed().as_secs_f64();
        for file in local_copies(servers, mib) {
            fs::remove_file(servers.folder().join(file)).map_err(text)?;
        }
        fs::write(&gate, "").map_err(text).map(|()| uploaded)
    };
    let (total, uploaded) = tokio::try_join!(run(&client, "pass", source), evict)?;
    if let Some(file) =
        local_copies(servers, mib).iter().find(|file| !file.starts_with("2/worker/"))
    {
        return Err(format!("the input may have come from {file} instead of the store"));
    }
    Ok((uploaded, total.as_secs_f64() - uploaded))
}

/// Lists the files of workers and the copies on nodes that are large enough to hold the artifact.
fn local_copies(servers: &Servers, mib: u64) -> Vec<String> {
    let is_copy = |file: &String| {
        (file.contains("/copies/") || file.ends_with("/large"))
            && servers.folder().join(file).metadata().is_ok_and(|it| it.len() >= mib << 20)
    };
    files_under(servers.folder()).into_iter().filter(is_copy).collect()
}
