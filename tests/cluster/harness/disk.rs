//! A disk that can lose power: a file system image mounted through a loop device.
//!
//! Unsynced writes stay in that file system's page cache, and synced writes reach the image. A copy
//! of the image is therefore what a power cut would leave.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::sys;

/// Leaves room above the 64 MiB at which a node considers its disk low. The image is sparse.
const SIZE_MIB: u64 = 200;

/// How often to try copying an image between two kernel writes.
const COPIES_MAX: u32 = 50;

/// A mounted image.
#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Creates an empty disk and mounts it in `folder`.
    ///
    /// # Errors
    ///
    /// Returns the reason if this machine cannot create one.
    pub(crate) fn create(folder: &Path, name: &str) -> Result<Self, String> {
        Self::with_room(folder, name, 0)
    }

    /// Like `create`, with more room.
    pub(crate) fn with_room(folder: &Path, name: &str, extra_mib: u64) -> Result<Self, String> {
        let (image, mount) = (folder.join(format!("{name}.img")), folder.join(name));
        fs::create_dir_all(&mount).map_err(|error| error.to_string())?;
        let path = text(&image);
        run("truncate", &["-s", &format!("{}M", SIZE_MIB + extra_mib), path])?;
        run("mkfs.ext4", &["-q", "-F", "-E", "lazy_itable_init=1,lazy_journal_init=1", path])?;
        let disk = Self { image, mount };
        disk.mount()?;
        Ok(disk)
    }

    /// The mount point.
    pub(crate) fn folder(&self) -> &Path {
        &self.mount
    }

    /// Copies the image as a power cut would leave it now. All writers must be frozen.
    ///
    /// # Errors
    ///
    /// Fails if the kernel never stops writing.
    pub(crate) fn snapshot(&self) -> Result<PathBuf, String> {
        let image_copy = self.image.with_extension("frame");
        for _ in 0..COPIES_MAX {
            run("cp", &["--sparse=always", text(&self.image), text(&image_copy)])?;
            // If both are equal afterwards, nothing was written during the copy.
            if run("cmp", &["-s", text(&self.image), text(&image_copy)]).is_ok() {
                return Ok(image_copy);
            }
        }
        Err("the image changes faster than it can be copied".to_owned())
    }

    /// Replaces the disk with a snapshot. The disk must not be in use.
    ///
    /// # Errors
    ///
    /// If it cannot be mounted.
    pub(crate) fn restore(&self, image_copy: &Path) -> Result<(), String> {
        run("umount", &[text(&self.mount)])?;
        fs::rename(image_copy, &self.image).map_err(|error| error.to_string())?;
        self.mount()
    }

    /// Unplugs the disk while it is in use: every later write or fsync fails, and unsynced data is
    /// lost. [`replug`](Self::replug) brings it back.
    ///
    /// # Errors
    ///
    /// Fails if the file system does not support shutdown.
    pub(crate) fn pull(&self) -> io::Result<()> {
        sys::shut_down(&fs::File::open(&self.mount)?)
    }

    /// Blocks every write until the result is dropped.
    ///
    /// # Errors
    ///
    /// If the file system cannot be frozen.
    pub(crate) fn stall(&self) -> Result<Stall<'_>, String> {
        run("fsfreeze", &["--freeze", text(&self.mount)]).map(|()| Stall(self))
    }

    /// Remounts the disk with the data that was synced. The disk must not be in use.
    ///
    /// # Errors
    ///
    /// If it cannot be mounted.
    pub(crate) fn replug(&self) -> Result<(), String> {
        // Mount a copy: a process in another mount namespace may still hold the shut-down file
        // system, and mounting the same image would reuse it.
        self.restore(&self.snapshot()?)
    }

    /// Fills the disk completely and returns the file to remove to free the space.
    ///
    /// # Errors
    ///
    /// Fails on any error other than a full disk.
    pub(crate) fn fill(&self) -> io::Result<PathBuf> {
        let path = self.mount.join("ballast");
        let mut file = allocate(&path, self.free_bytes())?;
        // Write large chunks first, then small ones to take the last blocks.
        for piece in [1 << 20, 4 << 10] {
            let bytes = vec![1; piece];
            loop {
                match file.write_all(&bytes) {
                    Ok(()) => {}
                    Err(error) if error.kind() == io::ErrorKind::StorageFull => break,
                    Err(error) => return Err(error),
                }
            }
        }
        file.sync_all()?;
        Ok(path)
    }

    /// The bytes available to an unprivileged user.
    pub(crate) fn free_bytes(&self) -> u64 {
        let mut stat = Command::new("stat");
        let output = stat.args(["--file-system", "--format=%a %S"]).arg(&self.mount).output();
        let output = output.expect("stat runs");
        let numbers = String::from_utf8_lossy(&output.stdout);
        numbers.split_whitespace().map(|n| n.parse::<u64>().expect("stat prints numbers")).product()
    }

    fn mount(&self) -> Result<(), String> {
        run("mount", &["-o", "loop", text(&self.image), text(&self.mount)])
    }
}

/// See [`Disk::stall`].
#[derive(Debug)]
pub(crate) struct Stall<'a>(&'a Disk);

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        drop(run("fsfreeze", &["--unfreeze", text(&self.0.mount)]));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because a process that is being killed may still use the disk.
        drop(run("umount", &["-l", text(&self.mount)]));
    }
}

/// Creates a file of at most `bytes` without writing them, and opens it for appending. Writing
/// would stall the fsyncs of other tests. The file may be shorter, so the caller writes the rest.
///
/// # Errors
///
/// Fails if the file cannot be created.
pub(crate) fn allocate(path: &Path, bytes: u64) -> io::Result<fs::File> {
    let file = fs::OpenOptions::new().create(true).append(true).open(path)?;
    let whole_mib = bytes >> 20 << 20;
    drop(run("fallocate", &["--length", &whole_mib.to_string(), text(path)]));
    Ok(file)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("test paths are UTF-8")
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("{program} {}: {stderr}", arguments.join(" ")))
}

/// Validates the harness: power cut tests prove nothing if a cut loses no data.
#[test]
fn power_cut_keeps_only_synced_data() {
    let folder = super::cluster::folder();
    let disk = match Disk::create(folder.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return super::skip(&reason),
    };
    let (synced, written) = (disk.folder().join("synced"), disk.folder().join("written"));
    fs::write(&synced, "kept").expect("the disk is writable");
    let file = fs::File::open(&synced).expect("the file exists");
    file.sync_all().expect("a disk can be synced");
    fs::File::open(disk.folder())
        .and_then(|dir| dir.sync_all())
        .expect("the directory can be synced");
    fs::write(&written, "lost").expect("the disk is writable");
    drop(file);
    let image_copy = disk.snapshot().expect("the disk is idle");
    disk.restore(&image_copy).expect("the disk is unused");
    assert_eq!(fs::read_to_string(&synced).expect("the synced file exists"), "kept");
    assert_eq!(fs::read_to_string(&written).unwrap_or_default(), "");
}

#[test]
fn unplugged_disk_fails_fsync_and_keeps_synced_data() {
    let folder = super::cluster::folder();
    let disk = match Disk::create(folder.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return super::skip(&reason),
    };
    let path = disk.folder().join("synced");
    let mut file = fs::File::create(&path).expect("the disk is writable");
    file.write_all(b"kept").and_then(|()| file.sync_all()).expect("a disk can be synced");
    fs::File::open(disk.folder())
        .and_then(|dir| dir.sync_all())
        .expect("the directory can be synced");
    disk.pull().expect("ext4 can be taken down");
    assert!(file.write_all(b"more").and_then(|()| file.sync_all()).is_err());
    drop(file);
    disk.replug().expect("the disk is unused");
    assert_eq!(fs::read_to_string(&path).expect("the file exists"), "kept");
}

#[test]
fn disk_can_be_filled_and_freed() {
    let folder = super::cluster::folder();
    let disk = match Disk::create(folder.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return super::skip(&reason),
    };
    let ballast = disk.fill().expect("the disk can be filled");
    let full = fs::write(disk.folder().join("one"), "byte");
    assert_eq!(full.expect_err("the disk is full").kind(), io::ErrorKind::StorageFull);
    // Unlinking may free the blocks late: a process that another test is starting can still hold
    // the descriptor, and ext4 reuses blocks only after its journal is committed.
    let ballast = fs::File::create(ballast).expect("the file can be truncated");
    ballast.sync_all().expect("a disk can be synced");
    fs::write(disk.folder().join("one"), "byte").expect("the disk has space");
}
