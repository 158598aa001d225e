//! Checks each row of the DolphinScheduler table in `docs/expressions.md` against values that
//! `dolphinscheduler/generate.py` computed independently.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use quorate_expression::{Context, RunFacts, Zone, render};

fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Maps each DolphinScheduler expression on the page to its Quorate equivalent.
fn equivalents(page: &str) -> BTreeMap<String, String> {
    let rows = page.lines().filter_map(|line| {
        let cells = line.strip_prefix("| `$")?.strip_suffix("` |")?;
        let (there, here) = cells.split_once("` | `")?;
        Some((format!("${there}"), here.replace(r"\|", "|")))
    });
    rows.collect()
}

#[test]
fn every_documented_equivalent_gives_the_same_value() {
    let table = equivalents(&read("../../docs/expressions.md"));
    let (mut wrong, mut seen) = (Vec::new(), BTreeSet::new());
    for line in read("tests/dolphinscheduler/expected.tsv").lines() {
        let [zone, at, there, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("not four columns: {line}");
        };
        let here = table.get(there).unwrap_or_else(|| panic!("the table has no {there}"));
        let mut context = Context::default();
        let logical_time_ms = at.parse().expect("milliseconds");
        context.set_run(&RunFacts {
            id: String::new(),
            trigger: String::new(),
            logical_time_ms,
            data_since_ms: logical_time_ms,
            zone: Zone::named(zone).expect("a zone"),
        });
        let found = render(here, &context);
        if found.as_deref() != Ok(expected) {
            wrong.push(format!("{zone} {at} {there}: {expected}, but {here} is {found:?}"));
        }
        seen.insert(there.to_owned());
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
    assert!(seen.len() >= 33, "{} expressions were checked", seen.len());
    let unseen: Vec<&String> = table
        .iter()
        .filter(|(there, here)| here.contains('|') && !seen.contains(*there))
        .map(|(there, _)| there)
        .collect();
    assert!(unseen.is_empty(), "no expected values for {unseen:?}");
}
