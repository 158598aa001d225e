//! DolphinScheduler as the old scheduler. It cannot take results back.

use std::collections::BTreeMap;

use quorate_model::Name;
use quorate_wire::request::ImportDateRequest;

use super::OldArgs;
use super::old::{Names, Old};
use crate::commands::workflows::import::ImportArgs;
use crate::commands::workflows::import::results::{self, Transfer};
use crate::session::options::Global;

pub(super) struct Dolphin<'a> {
    global: &'a Global,
    args: ImportArgs,
    transfer: Transfer,
}

impl<'a> Dolphin<'a> {
    pub(super) fn open(global: &'a Global, old: &OldArgs) -> anyhow::Result<Self> {
        let mut args = ImportArgs::default();
        (args.from_url, args.from_token_file) =
            (old.dolphinscheduler.clone(), old.from_token_file.clone());
        (args.project, args.timezone) = (old.project.clone(), old.timezone.clone());
        args.days = Some(old.days.into());
        Ok(Self { global, transfer: Transfer::open(global, &args)?, args })
    }
}

impl Old for Dolphin<'_> {
    fn title(&self) -> &'static str {
        "DolphinScheduler"
    }

    fn names(&self) -> Names {
        self.transfer.names()
    }

    fn active(&mut self) -> anyhow::Result<Names> {
        self.transfer.online()
    }

    /// An instance keeps running when its schedule is offline.
    fn stop(&mut self, active: &Names) -> anyhow::Result<Vec<String>> {
        self.transfer.switch(active, false)?;
        self.transfer.at_work()
    }

    fn start(&mut self, names: &Names) -> anyhow::Result<()> {
        self.transfer.switch(names, true)
    }

    fn copy(&mut self, is_final: bool) -> anyhow::Result<()> {
        self.args.is_final = is_final;
        results::copy(self.global, &self.args).map(drop)
    }

    fn results(&mut self) -> anyhow::Result<BTreeMap<Name, Vec<ImportDateRequest>>> {
        self.transfer.read()
    }
}
