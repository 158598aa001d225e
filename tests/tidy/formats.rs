//! Behaviour that depends on the format is a row in the table of features.

use crate::{assert_none, sources};

#[test]
fn code_asks_for_features_instead_of_comparing_versions() {
    let is_comparison = |line: &&str| {
        // These ask which format some data needs, not what a cluster or a peer can do.
        let is_about_data = ["required_by", "KindFacts"].iter().any(|it| line.contains(it));
        let has = |sign: &&str| line.contains(&format!(" {sign} FormatVersion::V"));
        !is_about_data && ["<", "<=", ">", ">=", "==", "!="].iter().any(has)
    };
    let product = sources().into_iter().filter(|source| !source.path.contains("tests"));
    assert_none(product.filter_map(|source| {
        let line = source.code_lines().find(is_comparison)?;
        Some(format!("{}: {line}: use `has(Feature::...)`", source.path))
    }));
}
