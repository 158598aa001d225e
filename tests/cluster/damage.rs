//! Flips, truncates and deletes random stored files, and cuts the power.
//!
//! Each round damages files of every kind on one node, so both copies of most files are hit in turn.
//! Nothing reads the files before the last round, so only the scrub and the repair can keep them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use crate::copies::{LOG, numbers, options};
use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, Request, SOON, short_or_long, skip, until};

/// Each kind of file: its folder in the data folder, and a part of its path below that folder.
const KINDS: &[(&str, &str)] = &[
    ("worker/attempts", "/log"),
    ("worker/attempts", "/artifacts/"),
    ("worker/attempts", ".sums"),
    ("copies", "/0-"),
];

/// Files of one block, of a few, and of several reads.
const LINES: [usize; 3] = [3, 3_000, 20_000];

/// A run, and the number of lines in its log.
type Made = (String, usize);

fn make(cluster: &Cluster) -> Vec<Made> {
    let runs = LINES.map(|lines| {
        let script = format!("seq {lines}; mkdir out; seq {} > out/a; seq 5 > out/b", 4 * lines);
        (
            cluster.client.submit(&format!("  - {{id: make, run: {script}, artifacts: [out]}}\n")),
            lines,
        )
    });
    runs.iter().for_each(|(run, _)| assert_eq!(cluster.client.await_end(run), "succeeded"));
    runs.into()
}

pub(crate) fn files_under(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let below = |path: PathBuf| if path.is_dir() { files_under(&path) } else { vec![path] };
    let mut files: Vec<PathBuf> = entries.flat_map(below).collect();
    files.sort();
    files
}

/// Damages most files of each kind, and returns the positions of the kinds that it found.
fn damage(home: &Path, seed: &mut Seed) -> Vec<usize> {
    let mut found = Vec::new();
    for (kind, (folder, part)) in KINDS.iter().enumerate() {
        let folder = home.join(folder);
        let mut files = files_under(&folder);
        files.retain(|file| file.to_string_lossy()[folder.as_os_str().len()..].contains(part));
        for _ in 0..files.len() {
            found.extend(damage_file(&files[seed.below(files.len())], seed).map(|()| kind));
        }
    }
    found
}

/// Returns `None` if the file is empty or gone.
pub(crate) fn damage_file(path: &Path, seed: &mut Seed) -> Option<()> {
    use std::os::unix::fs::FileExt as _;
    let file = fs::File::options().read(true).write(true).open(path).ok()?;
    let size = usize::try_from(file.metadata().ok()?.len()).ok().filter(|&size| size > 0)?;
    let (at, mut byte) = (seed.below(size) as u64, [0]);
    file.read_exact_at(&mut byte, at).ok()?;
    match seed.below(4) {
        0 => fs::remove_file(path).ok(),
        1 => file.set_len(at).ok(),
        _ => file.write_all_at(&[byte[0] ^ (1 << seed.below(8))], at).ok(),
    }
}

/// Waits for a whole scrub of a node, and then for the repairs. Returns the number of lost files.
#[track_caller]
pub(crate) fn await_healing(cluster: &Cluster, node: usize) -> u64 {
    let mut since = UNIX_EPOCH.elapsed().expect("the clock is set").as_secs_f64();
    for _ in 0..2 {
        since = until(SOON, "a scrub ends", || {
            let metrics = cluster.nodes[node].send(&Request::get("/metrics")).ok()?.text();
            let (_, rest) = metrics.split_once("\nquorate_scrub_timestamp_seconds ")?;
            rest.lines().next()?.parse().ok().filter(|&ended| ended > since)
        });
    }
    cluster.await_copies()["lost"].as_u64().expect("a count")
}

/// Reads every file through a node. Returns the paths of those that were reported as lost.
#[track_caller]
fn read_all(cluster: &Cluster, node: usize, runs: &[Made], seed: &Seed) -> Vec<String> {
    let mut lost = Vec::new();
    for (run, lines) in runs {
        for (path, expected) in [
            (format!("{LOG}?tail=1"), format!("{lines}\n")),
            (LOG.to_owned(), numbers(*lines)),
            ("artifacts/out/a".to_owned(), numbers(4 * lines)),
            ("artifacts/out/b".to_owned(), numbers(5)),
        ] {
            let path = format!("/v1/runs/{run}/{path}");
            let sent = until(SOON, &format!("{path} is available; {}", seed.repeat()), || {
                let sent = cluster.nodes[node].send(&Request::get(&path).timeout(SOON));
                (!sent.as_ref().is_ok_and(|response| response.status >= 500)).then_some(sent)
            });
            match sent.map(|response| (response.status, response.text())) {
                Ok((404, text)) if text.contains(" lost: ") => lost.push(path),
                Ok((_, text)) => {
                    assert!(text == expected, "{}: {path}: {text:.300}", seed.repeat())
                }
                // The response was aborted at a lost block.
                Err(_) => lost.push(path),
            }
        }
    }
    lost
}

fn scrubbing() -> Options {
    options(&[("QUORATE_SCRUB_INTERVAL", "1s"), ("QUORATE_SCRUB_RATE", "1Gi")])
}

#[test]
fn three_nodes_heal_random_damage_without_an_operator() {
    let mut seed = Seed::choose();
    let cluster = Cluster::start(3, &scrubbing());
    let (mut runs, mut kinds) = (Vec::new(), Vec::new());
    for _ in 0..short_or_long(1, 5) {
        runs.extend(make(&cluster));
        cluster.await_copies();
        for (round, node) in seed.shuffled(&[0, 1, 2]).into_iter().enumerate() {
            kinds.extend(damage(&cluster.nodes[node].setup.home, &mut seed));
            if round == 2 {
                assert_eq!(read_all(&cluster, node, &runs, &seed), [""; 0], "{}", seed.repeat());
            }
            assert_eq!(await_healing(&cluster, node), 0, "{}", seed.repeat());
        }
    }
    for (kind, name) in KINDS.iter().enumerate() {
        assert!(kinds.contains(&kind), "{}: found no {name:?} to damage", seed.repeat());
    }
    for node in 0..3 {
        assert_eq!(read_all(&cluster, node, &runs, &seed), [""; 0], "{}", seed.repeat());
    }
}

#[track_caller]
fn cut_power(cluster: &mut Cluster, disks: &[Disk], victims: &[usize]) {
    victims.iter().for_each(|&node| cluster.nodes[node].freeze());
    for &node in victims {
        let image = disks[node].snapshot().expect("a frozen node does not write");
        cluster.nodes[node].power_off();
        until(SOON, "the disk can be restored", || disks[node].restore(&image).ok());
    }
    victims.iter().for_each(|&node| cluster.nodes[node].restart());
    cluster.await_voters(3);
}

#[test]
fn power_cuts_lose_no_artifact_and_no_log_silently() {
    let place = folder();
    let disks = (0..3).map(|number| Disk::create(place.path(), &format!("disk{number}")));
    let disks: Vec<Disk> = match disks.collect() {
        Ok(disks) => disks,
        Err(reason) => return skip(&reason),
    };
    let mut seed = Seed::choose();
    let homes = disks.iter().map(|disk| disk.folder().join("data")).collect();
    let options = Options { homes, lease: "4s", ..scrubbing() };
    let mut cluster = Cluster::start(3, &options);
    let mut runs = make(&cluster);
    cluster.await_copies();
    let victim = seed.below(3);
    cut_power(&mut cluster, &disks, &[victim]);
    assert_eq!(read_all(&cluster, victim, &runs, &seed), [""; 0], "{}", seed.repeat());
    assert_eq!(await_healing(&cluster, victim), 0, "{}", seed.repeat());

    // Logs are not fsynced, so a cut of all nodes can lose the newest ones.
    runs.extend(make(&cluster));
    cut_power(&mut cluster, &disks, &[0, 1, 2]);
    let mut lost = read_all(&cluster, victim, &runs, &seed);
    assert!(lost.iter().all(|path| path.contains(LOG)), "{}: {lost:?}", seed.repeat());
    lost.retain(|path| path.ends_with(LOG));
    assert_eq!(await_healing(&cluster, victim), lost.len() as u64, "{}: {lost:?}", seed.repeat());
}
