//! Checks the DolphinScheduler table in `docs/reference/expressions.md` against values that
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
        let (original, equivalent) = cells.split_once("` | `")?;
        Some((format!("${original}"), equivalent.replace(r"\|", "|")))
    });
    rows.collect()
}

#[test]
fn every_documented_equivalent_gives_the_same_value() {
    let table = equivalents(&read("../../docs/reference/expressions.md"));
    let (mut mismatches, mut seen) = (Vec::new(), BTreeSet::new());
    for line in read("tests/expression/dolphinscheduler/expected.tsv").lines() {
        let [zone, at, original, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("not four columns: {line}");
        };
        let equivalent =
            table.get(original).unwrap_or_else(|| panic!("the table has no {original}"));
        let mut context = Context::default();
        let logical_time_ms = at.parse().expect("milliseconds");
        context.set_run(&RunFacts {
            id: String::new(),
            trigger: String::new(),
            logical_time_ms,
            data_since_ms: logical_time_ms,
            zone: Zone::named(zone).expect("a zone"),
        });
        let found = render(equivalent, &context);
        if found.as_deref() != Ok(expected) {
            mismatches
                .push(format!("{zone} {at} {original}: {expected}, but {equivalent} is {found:?}"));
        }
        seen.insert(original.to_owned());
    }
    assert!(mismatches.is_empty(), "{} differ:\n{}", mismatches.len(), mismatches.join("\n"));
    assert!(seen.len() >= 33, "{} expressions were checked", seen.len());
    let unseen: Vec<&String> = table
        .iter()
        .filter(|(original, equivalent)| equivalent.contains('|') && !seen.contains(*original))
        .map(|(original, _)| original)
        .collect();
    assert!(unseen.is_empty(), "no expected values for {unseen:?}");
}
