//! The bundle format: a workflow's project files in an uncompressed tar archive.
//!
//! A bundle's id is the SHA-256 of the archive. [`Writer`] is deterministic: the same paths,
//! contents and executable bits always give the same id.
//!
//! Archives come from users, so [`index`] and [`unpack`] accept only regular files with plain
//! relative paths. They ignore folder entries, a leading `./`, times and owners, so that the output
//! of `tar` and `git archive` is a valid bundle too. An invalid archive gives an error of kind
//! [`InvalidData`](io::ErrorKind::InvalidData). No function holds a file in memory.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use quorate_model::BundleId;
use sha2::{Digest as _, Sha256};
use tar::{Archive, Builder, EntryType, Header, PaxExtensions};

/// The media type of a bundle.
pub const MEDIA_TYPE: &str = "application/x-tar";

/// The default limit on the size of an archive, in bytes.
pub const SIZE_MAX_DEFAULT: u64 = 256 * 1024 * 1024;

/// Maximum number of files in a bundle.
pub const FILES_MAX: usize = 100_000;

/// Maximum length of a file's path, in bytes.
pub const PATH_BYTES_MAX: usize = 1_024;

/// Maximum length of one part of a path, in bytes. Common file systems allow no more.
const NAME_BYTES_MAX: usize = 255;

/// Maximum size of an extended header, in bytes.
const EXTENSION_BYTES_MAX: u64 = 64 * 1024;

const BUFFER_BYTES: usize = 64 * 1024;

/// A file in a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BundleFile {
    /// The relative path, with `/` as the separator.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    /// Whether the file is executable.
    pub executable: bool,
    /// The SHA-256 of the content.
    pub sha256: [u8; 32],
    /// The position of the content in the archive.
    pub offset: u64,
}

/// The id and size of a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The SHA-256 of the archive.
    pub id: BundleId,
    /// The size of the archive.
    pub bytes: u64,
    /// The number of files.
    pub files: u64,
}

/// Writes a bundle. After an error, discard the writer and its output.
pub struct Writer<W: Write> {
    archive: Builder<Hashing<W>>,
    paths: Paths,
}

impl<W: Write> fmt::Debug for Writer<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("files", &self.paths.0.len()).finish_non_exhaustive()
    }
}

impl<W: Write> Writer<W> {
    /// Starts an empty bundle. The writer does not buffer.
    pub fn new(out: W) -> Self {
        Self { archive: Builder::new(Hashing::new(out)), paths: Paths::default() }
    }

    /// Adds a file. Paths must arrive in ascending byte order.
    ///
    /// # Errors
    ///
    /// If the path is invalid or out of order, the bundle is full, `content` does not have exactly
    /// `size` bytes, or reading or writing fails.
    pub fn add(
        &mut self,
        path: &str,
        executable: bool,
        size: u64,
        mut content: impl Read,
    ) -> io::Result<()> {
        if let Some(last) = self.paths.0.last().filter(|last| last.as_str() > path) {
            let message = format!("cannot add {path:?} after {last:?}; sort the paths");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.paths.insert(path)?;
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(mode(executable));
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(size);
        let mut limited = content.by_ref().take(size);
        self.archive.append_data(&mut header, path, &mut limited)?;
        if limited.limit() != 0 || content.read(&mut [0])? != 0 {
            return Err(invalid(format!("{path} changed while it was being packed; try again")));
        }
        Ok(())
    }

    /// Completes the archive, and returns its summary and the flushed output.
    ///
    /// # Errors
    ///
    /// If writing fails.
    pub fn finish(self) -> io::Result<(Summary, W)> {
        let Hashing { mut out, hasher, bytes } = self.archive.into_inner()?;
        out.flush()?;
        let id = BundleId(hasher.finalize().into());
        Ok((Summary { id, bytes, files: self.paths.0.len() as u64 }, out))
    }
}

/// Computes the id of an archive.
///
/// # Errors
///
/// If reading fails.
pub fn hash(archive: impl Read) -> io::Result<BundleId> {
    sha256(&mut BufReader::with_capacity(BUFFER_BYTES, archive)).map(BundleId)
}

/// Validates an archive and lists its files, sorted by path.
///
/// # Errors
///
/// If the archive is not a valid bundle, or reading fails.
pub fn index(mut archive: impl Read) -> io::Result<Vec<BundleFile>> {
    let mut files = Vec::new();
    walk(&mut archive, &mut |file, content| {
        files.push(BundleFile { sha256: sha256(content)?, ..file });
        Ok(())
    })?;
    files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

/// Extracts an archive into `dir`, which should be empty and is created if necessary. An existing
/// file is never replaced. The files are not fsynced, and the archive's id is not checked.
///
/// # Errors
///
/// If the archive is not a valid bundle, or reading or writing fails. Some files may then exist.
pub fn unpack(mut archive: impl Read, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut created = dir.to_owned();
    walk(&mut archive, &mut |file, content| {
        let target = dir.join(&file.path);
        if let Some(parent) = target.parent().filter(|parent| *parent != created) {
            fs::create_dir_all(parent)?;
            parent.clone_into(&mut created);
        }
        let mut out = File::create_new(&target)?;
        io::copy(content, &mut out)?;
        // Set the mode explicitly, so that it does not depend on the umask.
        #[cfg(unix)]
        out.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode(file.executable)))?;
        Ok(())
    })
}

/// Checks that a bundle can hold a file with this path.
///
/// # Errors
///
/// If the path is absolute or too long, or has a control character or an empty, `.` or `..` part.
pub fn check_path(path: &str) -> io::Result<()> {
    let advice = if path.len() > PATH_BYTES_MAX {
        format!("use at most {PATH_BYTES_MAX} bytes")
    } else if path.split('/').any(|name| name.len() > NAME_BYTES_MAX) {
        format!("use at most {NAME_BYTES_MAX} bytes for each file or folder name")
    } else if path.split('/').any(|name| matches!(name, "" | "." | "..")) {
        "use a relative path without `.`, `..` or `//`".to_owned()
    } else if path.contains(char::is_control) {
        "remove the control characters".to_owned()
    } else {
        return Ok(());
    };
    let shown: String = path.chars().take(200).collect();
    Err(invalid(format!("invalid file path {shown:?}; {advice}")))
}

/// The paths in a bundle.
#[derive(Default)]
struct Paths(BTreeSet<String>);

impl Paths {
    fn insert(&mut self, path: &str) -> io::Result<()> {
        check_path(path)?;
        if self.0.len() == FILES_MAX {
            return Err(invalid(format!("a bundle can hold at most {FILES_MAX} files")));
        }
        let mut parents = path.match_indices('/').map(|(at, _)| &path[..at]);
        let folder = format!("{path}/");
        let has_children =
            self.0.range(folder.clone()..).next().is_some_and(|next| next.starts_with(&folder));
        let both = parents.find(|parent| self.0.contains(*parent));
        if let Some(both) = both.or_else(|| has_children.then_some(path)) {
            return Err(invalid(format!("{both:?} is both a file and a folder")));
        }
        if !self.0.insert(path.to_owned()) {
            return Err(invalid(format!("the file {path:?} appears twice")));
        }
        Ok(())
    }
}

/// Receives a file, whose `sha256` is not set, and must read all of its content.
type Visitor<'a> = dyn FnMut(BundleFile, &mut dyn Read) -> io::Result<()> + 'a;

fn walk(archive: &mut dyn Read, visit: &mut Visitor<'_>) -> io::Result<()> {
    let mut archive = Archive::new(BufReader::with_capacity(BUFFER_BYTES, archive));
    let (mut paths, mut long_path) = (Paths::default(), None);
    // Without raw mode, the library would read extended headers of any size into memory.
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry.map_err(malformed)?;
        let (kind, size) = (entry.header().entry_type(), entry.size());
        if kind.is_gnu_longname() || kind.is_pax_local_extensions() {
            long_path = extended_path(kind, size, &mut entry)?.or(long_path);
            continue;
        }
        let path = long_path.take().unwrap_or_else(|| entry.header().path_bytes().into_owned());
        if kind.is_dir() || kind.is_pax_global_extensions() {
            continue;
        }
        let path = String::from_utf8(path).map_err(|error| {
            let path = String::from_utf8_lossy(error.as_bytes());
            invalid(format!("the file path {path:.200} is not UTF-8; rename the file"))
        })?;
        let path = path.strip_prefix("./").unwrap_or(&path).to_owned();
        paths.insert(&path)?;
        if !kind.is_file() {
            let advice = "a bundle cannot hold links or devices";
            return Err(invalid(format!("{path:?} is not a regular file; {advice}")));
        }
        let executable = entry.header().mode().map_err(malformed)? & 0o100 != 0;
        let offset = entry.raw_file_position();
        let mut content = entry.take(size);
        visit(BundleFile { path, size, executable, sha256: [0; 32], offset }, &mut content)?;
        if content.limit() != 0 {
            return Err(invalid("the archive ends in the middle of a file".to_owned()));
        }
    }
    Ok(())
}

/// Reads a GNU or pax header, and returns the path that it sets for the next entry.
fn extended_path(kind: EntryType, size: u64, entry: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    if size > EXTENSION_BYTES_MAX {
        return Err(invalid(format!("a tar header exceeds {EXTENSION_BYTES_MAX} bytes")));
    }
    let mut bytes = Vec::new();
    entry.read_to_end(&mut bytes)?;
    if kind.is_gnu_longname() {
        return Ok(Some(bytes.strip_suffix(&[0]).unwrap_or(&bytes).to_vec()));
    }
    let mut path = None;
    for record in PaxExtensions::new(&bytes) {
        let record = record.map_err(malformed)?;
        let key = record.key_bytes();
        // These records change where the content is, so ignoring them would give wrong files.
        if key == b"size" || key.starts_with(b"GNU.sparse.") {
            return Err(invalid("a bundle cannot hold sparse files or files of 8 GiB".to_owned()));
        }
        if key == b"path" {
            path = Some(record.value_bytes().to_vec());
        }
    }
    Ok(path)
}

/// Separates the library's complaints about an archive from errors of the operating system. Its
/// messages are dropped, because they quote raw bytes.
fn malformed(error: io::Error) -> io::Error {
    if error.raw_os_error().is_some() {
        return error;
    }
    invalid("the data is not a complete, uncompressed tar archive".to_owned())
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn mode(executable: bool) -> u32 {
    if executable { 0o755 } else { 0o644 }
}

fn sha256(content: &mut dyn Read) -> io::Result<[u8; 32]> {
    let mut sink = Hashing::new(io::sink());
    io::copy(content, &mut sink)?;
    Ok(sink.hasher.finalize().into())
}

/// Hashes and counts the bytes that pass through it.
struct Hashing<W> {
    out: W,
    hasher: Sha256,
    bytes: u64,
}

impl<W> Hashing<W> {
    fn new(out: W) -> Self {
        Self { out, hasher: Sha256::new(), bytes: 0 }
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(files: &[(&str, bool, &str)]) -> io::Result<(Summary, Vec<u8>)> {
        let mut writer = Writer::new(Vec::new());
        for (path, executable, text) in files {
            writer.add(path, *executable, text.len() as u64, text.as_bytes())?;
        }
        writer.finish()
    }

    /// Builds an archive without any checks, as another program might.
    fn foreign(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut archive = Builder::new(Vec::new());
        for (kind, path, text) in entries {
            let mut header = Header::new_ustar();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4664);
            header.set_size(text.len() as u64);
            header.set_cksum();
            archive.append(&header, text.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn files_survive_packing_indexing_and_unpacking() {
        let long = format!("{}/{}.sql", "数据".repeat(30), "x".repeat(200));
        let files = [("a.txt", false, ""), ("bin/run", true, "echo hi\n"), (&long, false, "1")];
        let (summary, archive) = pack(&files).unwrap();
        assert_eq!(summary.id, hash(&archive[..]).unwrap());
        assert_eq!((summary.bytes, summary.files), (archive.len() as u64, 3));
        let dir = tempfile::tempdir().unwrap();
        unpack(&archive[..], dir.path()).unwrap();
        let listed = index(&archive[..]).unwrap();
        assert_eq!(listed.len(), files.len());
        for (file, (path, executable, text)) in listed.iter().zip(files) {
            assert_eq!((file.path.as_str(), file.executable), (path, executable));
            assert_eq!(file.sha256, hash(text.as_bytes()).unwrap().0);
            assert!(archive[usize::try_from(file.offset).unwrap()..].starts_with(text.as_bytes()));
            assert_eq!(fs::read_to_string(dir.path().join(path)).unwrap(), text);
            let permissions = fs::metadata(dir.path().join(path)).unwrap().permissions();
            let found = std::os::unix::fs::PermissionsExt::mode(&permissions);
            assert_eq!(found & 0o7777, mode(executable));
        }
    }

    /// A different id would give every deployed project a new version.
    #[test]
    fn id_is_stable_and_covers_the_executable_bit() {
        let id = |executable| pack(&[("run.sh", executable, "true\n")]).unwrap().0.id.to_string();
        assert_eq!(id(true), "ea1ae878894369ae26c5d231431f69532f64a47d0a00c372715e7dfd80f0798a");
        assert_ne!(id(true), id(false));
    }

    #[test]
    fn writer_refuses_unsorted_paths_and_changing_files() {
        let error = pack(&[("b", false, ""), ("a", false, "")]).unwrap_err();
        assert!(error.to_string().contains("sort the paths"), "{error}");
        for size in [2, 4] {
            let error = Writer::new(Vec::new()).add("a", false, size, &b"abc"[..]).unwrap_err();
            assert!(error.to_string().contains("a changed while"), "{error}");
        }
    }

    #[test]
    fn archives_of_other_programs_are_read() {
        let archive = foreign(&[
            (EntryType::XGlobalHeader, "pax_global_header", "13 comment=x\n"),
            (EntryType::Directory, "./", ""),
            (EntryType::Regular, "./z", "1"),
            (EntryType::XHeader, "pax", "12 path=b/c\n"),
            (EntryType::Regular, "short", "2"),
        ]);
        let paths: Vec<_> = index(&archive[..]).unwrap().into_iter().map(|f| f.path).collect();
        assert_eq!(paths, ["b/c", "z"]);
    }

    #[test]
    fn anything_but_plain_files_is_refused() {
        let file = |path| (EntryType::Regular, path, "x");
        let huge = "x".repeat(70_000);
        let cases = [
            (foreign(&[file("../a")]), "relative path"),
            (foreign(&[file("a//b")]), "relative path"),
            (foreign(&[file("a\nb")]), "control characters"),
            (foreign(&[(EntryType::XHeader, "pax", "13 path=../a\n"), file("a")]), "relative path"),
            (foreign(&[(EntryType::XHeader, "pax", "10 size=0\n"), file("a")]), "sparse"),
            (foreign(&[(EntryType::GNULongName, "long", &huge), file("a")]), "header exceeds"),
            (foreign(&[(EntryType::Symlink, "a", "")]), "not a regular file"),
            (foreign(&[(EntryType::Link, "a", "")]), "not a regular file"),
            (foreign(&[file("a"), file("./a")]), "appears twice"),
            (foreign(&[file("a"), file("a.b"), file("a/b")]), "both a file and a folder"),
            (foreign(&[file("a/b"), file("a.b"), file("a")]), "both a file and a folder"),
            (foreign(&[file("a")])[..512].to_vec(), "ends in the middle"),
            (b"name: etl\n".to_vec(), "not a complete, uncompressed tar"),
        ];
        for (archive, expected) in cases {
            let dir = tempfile::tempdir().unwrap();
            let unpacked = unpack(&archive[..], &dir.path().join("inside"));
            for error in [index(&archive[..]).unwrap_err(), unpacked.unwrap_err()] {
                assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
                assert!(error.to_string().contains(expected), "{error}");
            }
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
        assert!(check_path("/etc/a").is_err());
    }
}
