//! The list of built-in engines.

use std::sync::Arc;

use quorate_model::WorkerKinds;
use quorate_model::workflow::WorkKind;

use super::{Engine, Settings, Site};

/// Builds every built-in engine. No engine may start a program or use the network here.
pub(crate) fn built_in(site: &Site) -> Vec<Arc<dyn Engine>> {
    let mut engines: Vec<Arc<dyn Engine>> = vec![
        Arc::new(super::docker::Docker::new(site)),
        Arc::new(super::hooks::Hooks::new(site)),
        Arc::new(super::kubernetes::Kubernetes::new(site)),
        Arc::new(super::spark::Spark::new(site)),
        Arc::new(super::ssh::Ssh::new(site)),
    ];
    for kind in WorkKind::ALL.iter().filter(|kind| kind.facts().has_session) {
        engines.push(Arc::new(super::sql::Sql(kind.name())));
    }
    engines
}

/// Returns the kinds to advertise: those that the operator named, or else the detected ones.
pub(crate) fn advertised(engines: &[Arc<dyn Engine>], settings: &Settings) -> WorkerKinds {
    let is_offered = |engine: &&Arc<dyn Engine>| {
        let (kind, missing) = (engine.kind(), engine.detect().err());
        let Some(named) = &settings.kinds else {
            missing.iter().for_each(|reason| tracing::debug!(kind, reason, "kind not detected"));
            return missing.is_none();
        };
        named.iter().any(|named| named == kind)
    };
    let kinds = engines.iter().filter(is_offered).filter_map(|engine| engine.kind().parse().ok());
    WorkerKinds { kinds: kinds.collect(), remote_slots: settings.remote_slots }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_remote_job_has_one_engine() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, path, http_allow) = Default::default();
        let site = Site { settings, path, dir: dir.path().to_owned(), http_allow };
        let mut kinds: Vec<_> = built_in(&site).iter().map(|engine| engine.kind()).collect();
        kinds.retain(|kind| !quorate_model::workflow::KindFacts::of(kind).has_session);
        kinds.sort_unstable();
        assert_eq!(kinds, quorate_spec::job_kinds());
    }
}
