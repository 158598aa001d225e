//! How far each workflow has moved. The cluster keeps it, so any machine can continue a move.

use std::collections::BTreeMap;

use anyhow::Context as _;
use quorate_model::{Name, UnixMs};
use quorate_wire::time::Time;
use quorate_wire::view::Variable;
use serde::{Deserialize, Serialize};

use super::old::{Here, Names};
use crate::session::connect::now_ms;

/// The variable that holds it.
pub(super) const VARIABLE: &str = "quorate_cutover";

/// The stages, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// It was active in the old scheduler, which may have stopped it since.
    Leaving,
    /// The cluster has its last results.
    Copied,
    Moved,
    Returning,
    /// The old scheduler knows what has run in the cluster.
    Told,
    Returned,
}

/// The stage of each workflow, and the time at which it began to leave the old scheduler.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Progress(BTreeMap<Name, (Stage, u64)>);

impl Progress {
    pub(super) fn read(here: &Here) -> anyhow::Result<Self> {
        match here.runtime.block_on(here.client.setting::<Variable>(VARIABLE)) {
            Err(error) if error.status() == Some(404) => Ok(Self::default()),
            found => serde_json::from_value(found?.content.value)
                .with_context(|| format!("the variable {VARIABLE} is not that of a cut-over")),
        }
    }

    /// Returns those of the workflows that are in one of the stages.
    pub(super) fn at(&self, names: &Names, stages: &[Stage]) -> Names {
        let is_at = |name: &&Name| self.0.get(*name).is_some_and(|it| stages.contains(&it.0));
        names.iter().filter(is_at).cloned().collect()
    }

    pub(super) fn all_at(&self, stage: Stage) -> Names {
        self.at(&self.0.keys().cloned().collect(), &[stage])
    }

    pub(super) fn began(&self, names: &Names) -> BTreeMap<Name, Time> {
        let known = self.0.iter().filter(|it| names.contains(it.0));
        known.map(|(name, (_, at))| (name.clone(), Time(UnixMs(*at)))).collect()
    }

    pub(super) fn record(
        &mut self,
        here: &Here,
        names: &Names,
        stage: Stage,
    ) -> anyhow::Result<()> {
        for name in names {
            let known = self.0.get(name).filter(|it| stage != Stage::Leaving || it.0 == stage);
            self.0.insert(name.clone(), (stage, known.map_or_else(now_ms, |it| it.1)));
        }
        let value = serde_json::to_value(&*self)?;
        let stored = here.runtime.block_on(here.client.put_variable(VARIABLE, &value, None));
        stored.map(drop).context("could not record the progress")
    }
}
