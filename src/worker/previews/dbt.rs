//! Reduces dbt's `run_results.json` and `manifest.json` to the [`Models`] of the console.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::previews::{MODELS, Model, ModelOutcome, Models, SQL, SQL_BYTES_MAX};
use serde::Deserialize;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::Value;

use super::reading::{Metered, RECORD_BYTES_MAX, clip};
use crate::workspace::directory::open_to_read;

const RESULTS: &str = "run_results.json";
const MANIFEST: &str = "manifest.json";

const FILE_BYTES_MAX: u64 = 1 << 30;
const MESSAGE_CHARS_MAX: usize = 2_000;

/// The most results that are kept, and their approximate size as JSON.
const RESULTS_MAX: usize = 10_000;
const RESULTS_BYTES_MAX: usize = 4 << 20;

/// The same for the edges, and for the nodes that have no result.
const GRAPH_BYTES_MAX: usize = 2 << 20;

/// The most columns of a node, and the size of the columns of all nodes.
const COLUMNS_MAX: usize = 200;
const COLUMNS_BYTES_MAX: usize = 1 << 20;

/// The memory for the entries of the manifest.
const ENTRIES_BYTES_MAX: usize = 16 << 20;

/// The SQL of all nodes. Failed nodes may use as much again.
const ALL_SQL_BYTES_MAX: u64 = 32 << 20;

/// The size of a node as JSON, without its texts.
const NODE_BYTES: usize = 128;

#[derive(Deserialize)]
struct NodeResult {
    unique_id: String,
    status: String,
    execution_time: Option<f64>,
    message: Option<Value>,
    adapter_response: Option<Value>,
    compiled_code: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    name: Option<String>,
    depends_on: Option<DependsOn>,
    relation_name: Option<String>,
    columns: Option<BTreeMap<String, IgnoredAny>>,
    compiled_code: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DependsOn {
    nodes: Vec<String>,
}

/// The part of a manifest's entry that the graph needs.
struct Link {
    name: Option<String>,
    parents: Vec<String>,
    relation: Option<String>,
    columns: Vec<String>,
    sql: Option<(u64, u32)>,
}

/// The files of one invocation.
pub(super) struct Files {
    results: PathBuf,
    manifest: Option<PathBuf>,
}

/// The facts of an invocation that belong to its task.
pub(super) struct Digest {
    /// The sum of the row counts that the adapter has reported.
    pub(super) rows: Option<u64>,
}

impl Files {
    pub(super) fn among(files: &[(String, PathBuf)]) -> Option<Self> {
        let results = files.iter().find(|(_, path)| path.ends_with(RESULTS))?.1.clone();
        let manifest = Some(results.with_file_name(MANIFEST)).filter(|path| path.is_file());
        Some(Self { results, manifest })
    }

    /// Finds the files that the template `dbt` has left beside the task's output file.
    pub(super) fn beside(path: &Path) -> Option<Self> {
        let results = path.with_file_name(crate::workspace::DBT).join(RESULTS);
        Self::among(&[(String::new(), results)]).filter(|it| it.results.is_file())
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        path == self.results || self.manifest.as_deref() == Some(path)
    }

    /// Writes the models into `folder`. Returns `None` if the results are not those of dbt.
    pub(super) fn digest(
        &self,
        folder: &Path,
        masks: &Masks,
        notes: &mut Vec<String>,
    ) -> io::Result<Option<Digest>> {
        let mut note = |name: &str, error: io::Error| {
            notes.push(format!("quorate: the Models tab cannot use {name}: {error}"));
        };
        let file = BufWriter::new(File::create(folder.join(SQL))?);
        let mut writer = Writer { masks, file, end: 0 };
        let (mut models, rows) = match writer.results(&self.results) {
            Ok(found) => found,
            Err(error) => {
                note(RESULTS, error);
                return Ok(None);
            }
        };
        match self.manifest.as_deref().map(|path| writer.links(path, &models)) {
            Some(Ok(links)) => connect(&mut models.nodes, links),
            Some(Err(error)) => note(MANIFEST, error),
            None => {}
        }
        writer.file.flush()?;
        fs::write(folder.join(MODELS), serde_json::to_vec(&models)?)?;
        Ok(Some(Digest { rows }))
    }
}

/// Masks the texts of nodes, and appends their SQL to a file.
struct Writer<'a> {
    masks: &'a Masks,
    file: BufWriter<File>,
    end: u64,
}

impl Writer<'_> {
    fn sql(&mut self, text: Option<&str>, is_failed: bool) -> io::Result<Option<(u64, u32)>> {
        let room = ALL_SQL_BYTES_MAX << u8::from(is_failed);
        let Some(text) = text.map(str::trim).filter(|it| !it.is_empty() && self.end < room) else {
            return Ok(None);
        };
        let mut text = self.masks.text(text);
        if text.len() > SQL_BYTES_MAX {
            text.truncate(text.floor_char_boundary(SQL_BYTES_MAX - '…'.len_utf8()));
            text.push('…');
        }
        self.file.write_all(text.as_bytes())?;
        let start = self.end;
        self.end += text.len() as u64;
        Ok(u32::try_from(text.len()).ok().map(|length| (start, length)))
    }

    /// Reads the results, and keeps the failures if there are too many.
    fn results(&mut self, path: &Path) -> io::Result<(Models, Option<u64>)> {
        let mut groups = BTreeMap::<ModelOutcome, (Vec<Model>, usize)>::new();
        let (mut total, mut all_rows) = (0, None::<u64>);
        each_record(path, &["results"], &mut |_, result: NodeResult| {
            // Some adapters report -1 for a view.
            let rows = result.adapter_response.and_then(|it| it["rows_affected"].as_u64());
            // The count of a test is that of its query, which writes nothing.
            if let Some(rows) = rows.filter(|_| !is_test(&result.unique_id)) {
                all_rows = Some(all_rows.unwrap_or(0).saturating_add(rows));
            }
            total += 1;
            let outcome = outcome(&result.status);
            let (nodes, bytes) = groups.entry(outcome).or_default();
            if nodes.len() < RESULTS_MAX && *bytes < RESULTS_BYTES_MAX {
                let took =
                    result.execution_time.and_then(|it| Duration::try_from_secs_f64(it).ok());
                let message = match result.message {
                    Some(Value::String(text)) => text,
                    other => other.map(|it| it.to_string()).unwrap_or_default(),
                };
                let node = Model {
                    outcome,
                    took_ms: took.and_then(|took| took.as_millis().try_into().ok()),
                    rows,
                    message: clip(self.masks.text(&message), MESSAGE_CHARS_MAX),
                    sql: self
                        .sql(result.compiled_code.as_deref(), outcome == ModelOutcome::Failed)?,
                    ..node(self.masks.text(&result.unique_id))
                };
                *bytes += size(&node);
                nodes.push(node);
            }
            Ok(())
        })?;
        let mut bytes = 0;
        let nodes = groups.into_values().flat_map(|(nodes, _)| nodes).take_while(|node| {
            bytes += size(node);
            bytes <= RESULTS_BYTES_MAX
        });
        let nodes: Vec<Model> = nodes.take(RESULTS_MAX).collect();
        Ok((Models { omitted: total - nodes.len() as u64, nodes }, all_rows))
    }

    fn links(&mut self, path: &Path, models: &Models) -> io::Result<BTreeMap<String, Link>> {
        let results: BTreeMap<&str, &Model> = models.nodes.iter().map(|it| (&*it.id, it)).collect();
        let (mut links, mut bytes, masks) = (BTreeMap::new(), 0, self.masks);
        each_record(path, &["nodes", "sources", "unit_tests"], &mut |id, entry: Entry| {
            let id = masks.text(&id);
            let result = results.get(id.as_str());
            // No node reads a test.
            if bytes > ENTRIES_BYTES_MAX || result.is_none() && is_test(&id) {
                return Ok(());
            }
            let text = entry.compiled_code.filter(|_| result.is_none_or(|it| it.sql.is_none()));
            let is_failed = result.is_some_and(|it| it.outcome == ModelOutcome::Failed);
            let sql = self.sql(text.as_deref(), is_failed)?;
            // Of the nodes without a result, only an ephemeral model was compiled and read its parents.
            let parents = entry.depends_on.filter(|_| result.is_some() || sql.is_some());
            let parents = parents.unwrap_or_default().nodes;
            let parents: Vec<String> = parents.iter().map(|it| masks.text(it)).collect();
            let name = entry.name.map(|it| clip(masks.text(&it), 200));
            bytes +=
                NODE_BYTES + 2 * id.len() + parents.iter().map(|it| it.len() + 32).sum::<usize>();
            let relation = entry.relation_name.filter(|_| !is_test(&id));
            let relation = relation.map(|it| clip(masks.text(&it), 400));
            let columns = entry.columns.unwrap_or_default().into_keys().take(COLUMNS_MAX);
            let columns = Vec::from_iter(columns.map(|it| clip(masks.text(&it), 200)));
            bytes += relation.iter().chain(&columns).map(|it| it.len() + 32).sum::<usize>();
            links.insert(id, Link { name, parents, relation, columns, sql });
            Ok(())
        })?;
        Ok(links)
    }
}

/// Adds the edges, and the nodes without a result at which they start.
fn connect(nodes: &mut Vec<Model>, mut links: BTreeMap<String, Link>) {
    let mut positions: BTreeMap<String, usize> =
        nodes.iter().enumerate().map(|(at, node)| (node.id.clone(), at)).collect();
    let (mut at, mut bytes, mut column_bytes) = (0, 0, 0);
    // The loop also visits the parents that it adds.
    while at < nodes.len() {
        if let Some(Link { name, parents, relation, columns, sql }) = links.remove(&nodes[at].id) {
            let own = columns.iter().map(|it| it.len() + 3).sum::<usize>();
            if column_bytes + own <= COLUMNS_BYTES_MAX {
                (nodes[at].columns, column_bytes) = (columns, column_bytes + own);
            }
            nodes[at].relation = relation.filter(|_| bytes <= GRAPH_BYTES_MAX);
            bytes += nodes[at].relation.as_ref().map_or(0, |it| it.len() + 24);
            nodes[at].sql = nodes[at].sql.or(sql);
            if let Some(name) = name {
                nodes[at].name = name;
            }
            for id in parents {
                if bytes > GRAPH_BYTES_MAX {
                    break;
                }
                let parent = *positions.entry(id.clone()).or_insert(nodes.len());
                if parent == nodes.len() {
                    nodes.push(node(id));
                    bytes += size(&nodes[parent]);
                }
                nodes[at].parents.push(parent);
                bytes += "10000,".len();
            }
            nodes[at].parents.sort_unstable();
            nodes[at].parents.dedup();
        }
        at += 1;
    }
}

fn node(id: String) -> Model {
    Model { name: id.split('.').nth(2).unwrap_or(&id).to_owned(), id, ..Model::default() }
}

fn size(node: &Model) -> usize {
    NODE_BYTES + node.id.len() + node.name.len() + node.message.len()
}

fn is_test(id: &str) -> bool {
    matches!(id.split('.').next(), Some("test" | "unit_test"))
}

fn outcome(status: &str) -> ModelOutcome {
    match status {
        "success" | "pass" | "no-op" | "reused" => ModelOutcome::Succeeded,
        "warn" => ModelOutcome::Warning,
        "skipped" => ModelOutcome::Skipped,
        _ => ModelOutcome::Failed,
    }
}

/// Receives a record with its key, which is empty in a list.
type Each<'a, T> = &'a mut dyn FnMut(String, T) -> io::Result<()>;

/// Streams the records of the lists or maps that a JSON object has under the keys `sections`.
fn each_record<T: DeserializeOwned>(
    path: &Path,
    sections: &[&str],
    each: Each<'_, T>,
) -> io::Result<()> {
    let (file, room) = (open_to_read(path)?, Cell::new(RECORD_BYTES_MAX));
    if file.metadata()?.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("the file exceeds 1 GiB"));
    }
    let input = BufReader::with_capacity(64 << 10, Metered { inner: file, room: &room });
    let document = Document { sections, records: Records { room: &room, each } };
    let mut parser = serde_json::Deserializer::from_reader(input);
    Ok(de::Deserializer::deserialize_map(&mut parser, document)?)
}

struct Document<'a, 'e, T> {
    sections: &'a [&'a str],
    records: Records<'a, 'e, T>,
}

struct Records<'a, 'e, T> {
    room: &'a Cell<u64>,
    each: Each<'e, T>,
}

impl<'de, T: DeserializeOwned> Visitor<'de> for Document<'_, '_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut has_section = false;
        while let Some(key) = map.next_key::<String>()? {
            if self.sections.contains(&key.as_str()) {
                map.next_value_seed(&mut self.records)?;
                has_section = true;
            } else {
                // The parser stores nothing of a value that it skips.
                self.records.room.set(u64::MAX);
                map.next_value::<IgnoredAny>()?;
            }
            self.records.room.set(RECORD_BYTES_MAX);
        }
        let missing = || de::Error::custom(format_args!("it has no `{}`", self.sections[0]));
        has_section.then_some(()).ok_or_else(missing)
    }
}

impl<'de, T: DeserializeOwned> DeserializeSeed<'de> for &mut Records<'_, '_, T> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, T: DeserializeOwned> Visitor<'de> for &mut Records<'_, '_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a map of nodes")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(record) = list.next_element()? {
            (self.each)(String::new(), record).map_err(de::Error::custom)?;
            self.room.set(RECORD_BYTES_MAX);
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((key, record)) = map.next_entry()? {
            (self.each)(key, record).map_err(de::Error::custom)?;
            self.room.set(RECORD_BYTES_MAX);
        }
        Ok(())
    }
}
