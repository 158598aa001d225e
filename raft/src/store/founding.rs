//! The file that marks a restore or a recovery as unfinished.
//!
//! Either one ends when the new cluster's identity is in place. Until then, the folder may hold
//! parts of two nodes, or a history that is ahead of its log, so no node may start in it.

use std::path::Path;
use std::{fs, io};

use quorate_model::LogIndex;

use crate::platform::cluster_id::ClusterId;
use crate::platform::disk::{Directory, sync_directory};
use crate::store::identity::replace_file;

const FILE: &str = "unfinished";

/// The cluster that is being made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Founding {
    pub(crate) cluster: ClusterId,
    pub(crate) knows: LogIndex,
    pub(crate) begins: LogIndex,
    pub(crate) is_paused: bool,
    /// The subfolder for the old node's files. A restore has none.
    pub(crate) aside: Option<String>,
}

impl Founding {
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(FILE);
        if !path.is_file() {
            return Ok(None);
        }
        let damaged = || io::Error::other(format!("{} is damaged", path.display()));
        Self::parse(&fs::read_to_string(&path)?).map(Some).ok_or_else(damaged)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.strip_suffix('\n')?.split(' ');
        Some(Self {
            cluster: words.next()?.parse().ok()?,
            knows: LogIndex(words.next()?.parse().ok()?),
            begins: LogIndex(words.next()?.parse().ok()?),
            is_paused: words.next()?.parse().ok()?,
            aside: words.next().map(str::to_owned),
        })
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let Self { cluster, knows, begins, is_paused, aside } = self;
        let aside = aside.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        let text = format!("{cluster} {} {} {is_paused}{aside}\n", knows.0, begins.0);
        replace_file(&Directory::open(dir)?, FILE, &text)
    }

    pub(crate) fn remove(dir: &Path) -> io::Result<()> {
        fs::remove_file(dir.join(FILE))?;
        sync_directory(dir)
    }

    /// The error for any other use of the folder.
    pub(crate) fn refusal(&self, dir: &Path) -> String {
        let (dir, paused) = (dir.display(), if self.is_paused { "" } else { " --no-pause" });
        match self.aside {
            Some(_) => format!(
                "a recovery of {dir} was interrupted; finish it with `quorate recover --data {dir} \
                 --force-new-cluster{paused}`"
            ),
            None => format!(
                "a restore into {dir} was interrupted; run `quorate snapshot restore` again"
            ),
        }
    }
}
