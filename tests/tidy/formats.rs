//! Behaviour that depends on the format is a row in the table of features.

use std::fs;

use quorate_model::{Feature, FormatVersion};

use crate::{assert_none, root, sources};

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

#[test]
fn upgrading_lists_every_feature() {
    const HEAD: &str = "| Version | Features |\n|---|---|\n";
    let path = root().join("docs/operate/upgrading.md");
    let page = fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(HEAD).unwrap();
    let (listed, after) = rest.split_once("\n\n").unwrap();
    let row = |format| {
        let added = Feature::ALL.iter().filter(|feature| feature.format() == format);
        let added: Vec<_> = added.map(|feature| feature.summary()).collect();
        (!added.is_empty()).then(|| format!("| {format} | {}. |", added.join(". ")))
    };
    let rows = FormatVersion::V2.and_newer().filter_map(row).collect::<Vec<_>>().join("\n");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return fs::write(path, [before, HEAD, &rows, "\n\n", after].concat()).unwrap();
    }
    assert_eq!(listed, rows, "run with UPDATE_GOLDENFILES=1");
}
