//! Behaviour that depends on the format is a row in the table of features.

use quorate_model::{Feature, FormatVersion};

use crate::{assert_none, sources};

/// The code that applies or reads stored data, which may be of any release.
const REPLAY: [&str; 4] =
    ["raft/model/src/apply/", "raft/model/src/state/", "raft/model/src/types/", "raft/src/store/"];

#[test]
fn code_asks_for_features_instead_of_comparing_versions() {
    let is_comparison = |line: &&str| {
        // This asks which format some data needs, not what a cluster or a peer can do.
        let is_about_data = line.contains("required_by");
        let has = |sign: &&str| line.contains(&format!(" {sign} FormatVersion::V"));
        !is_about_data && ["<", "<=", ">", ">=", "==", "!="].iter().any(has)
    };
    let product = sources().into_iter().filter(|source| !source.path.contains("tests"));
    assert_none(product.filter_map(|source| {
        let line = source.code_lines().find(is_comparison)?;
        Some(format!("{}: {line}: use `has(Feature::...)`", source.path))
    }));
}

#[test]
fn only_replay_asks_for_features_that_every_peer_has() {
    let mut product = sources();
    product.retain(|it| !it.path.contains("tests") && !REPLAY.iter().any(|dir| it.is_in(dir)));
    let settled = Feature::ALL.iter().filter(|it| FormatVersion::PREVIOUS.has(**it));
    assert_none(settled.flat_map(|feature| {
        let name = format!("Feature::{feature:?}");
        let line =
            |path| format!("{path}: a cluster that serves always has {name}: delete the gate");
        let asking = product.iter().filter(|source| source.code().contains(&name));
        asking.map(|source| line(&source.path)).collect::<Vec<_>>()
    }));
}
