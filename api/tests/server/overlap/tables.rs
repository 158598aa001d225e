//! The judge: tables of versioned rows, and what a full rebuild would put into them.
//!
//! A task deletes its row when it starts, and writes it when it succeeds. A source row gets a new
//! version each time. Any other row is a digest of the rows that its task read, so it shows a read
//! of a missing or outdated row. This file uses no code of the product.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// A table, such as `sales.parts.eu`, and a day.
pub(super) type Key = (String, u64);

const REGIONS: [&str; 2] = ["eu", "us"];

/// The tables of a workflow.
pub(super) fn tables_of(workflow: &str, day: u64) -> Vec<Key> {
    let names: &[&str] = match workflow {
        "rates" => &["get.eu", "get.us"],
        "sales" => &["extract", "parts.eu", "parts.us"],
        "orders" => &["extract", "load"],
        "revenue" => &["part.eu", "part.us", "sum"],
        "export" => &["copy", "send"],
        "ledger" => &["post", "close"],
        "balance" if is_skipped(day) => &[],
        "balance" => &["add"],
        _ => panic!("{workflow} has no tables"),
    };
    names.iter().map(|name| (format!("{workflow}.{name}"), day)).collect()
}

/// Whether `balance` has nothing to add on a day.
pub(super) fn is_skipped(day: u64) -> bool {
    day % 3 == 1
}

/// Returns the rows that a task reads from other dates, which must be complete when it starts.
pub(super) fn upstream((table, day): &Key) -> Vec<Key> {
    let of = |workflows: &[&str]| workflows.iter().flat_map(|it| tables_of(it, *day)).collect();
    match table.as_str() {
        "revenue.part.eu" | "revenue.part.us" => of(&["sales", "rates"]),
        "export.copy" | "export.send" | "ledger.post" | "ledger.close" => of(&["orders"]),
        "balance.add" => {
            let previous = (0..*day).rfind(|&day| !is_skipped(day));
            [of(&["sales"]), Vec::from_iter(previous.map(|day| (table.clone(), day)))].concat()
        }
        _ => Vec::new(),
    }
}

/// Returns all rows that a task reads. A source reads none.
fn inputs(key: &Key) -> Vec<Key> {
    let own: Vec<String> = match key.0.as_str() {
        "sales.parts.eu" | "sales.parts.us" => vec!["sales.extract".to_owned()],
        "orders.load" => vec!["orders.extract".to_owned()],
        "revenue.sum" => REGIONS.map(|region| format!("revenue.part.{region}")).into(),
        "export.send" => vec!["export.copy".to_owned()],
        "ledger.close" => vec!["ledger.post".to_owned()],
        _ => Vec::new(),
    };
    own.into_iter().map(|table| (table, key.1)).chain(upstream(key)).collect()
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Default)]
pub(super) struct Tables {
    rows: BTreeMap<Key, u64>,
    /// The last version of each source row, even if it has been deleted since.
    sources: BTreeMap<Key, u64>,
    versions: u64,
}

/// The rows that a task saw when it started.
pub(super) type Snapshot = Vec<Option<u64>>;

impl Tables {
    fn read(&self, key: &Key) -> Snapshot {
        inputs(key).iter().map(|input| self.rows.get(input).copied()).collect()
    }

    pub(super) fn missing(&self, mut keys: Vec<Key>) -> Vec<Key> {
        keys.retain(|key| !self.rows.contains_key(key));
        keys
    }

    pub(super) fn begin(&mut self, key: &Key) -> Snapshot {
        self.rows.remove(key);
        self.read(key)
    }

    /// A task reads for as long as it runs, so its row depends on what it sees at both ends.
    pub(super) fn succeed(&mut self, key: &Key, first: &Snapshot) {
        self.versions += 1;
        let row = if first.is_empty() {
            self.sources.insert(key.clone(), self.versions);
            self.versions
        } else {
            digest(&(&key.0, first, self.read(key)))
        };
        self.rows.insert(key.clone(), row);
    }

    pub(super) fn fail(&mut self, key: &Key) {
        self.rows.remove(key);
    }

    fn rebuilt(&self, key: &Key) -> Option<u64> {
        let rows: Snapshot = inputs(key).iter().map(|input| self.rebuilt(input)).collect();
        if rows.is_empty() {
            return self.sources.get(key).copied();
        }
        (!rows.contains(&None)).then(|| digest(&(&key.0, &rows, &rows)))
    }

    /// Returns the rows that are missing, or differ from a rebuild from the sources.
    pub(super) fn wrong(&self, mut keys: Vec<Key>) -> Vec<Key> {
        keys.retain(|key| self.rows.get(key).is_none_or(|&row| Some(row) != self.rebuilt(key)));
        keys
    }
}
