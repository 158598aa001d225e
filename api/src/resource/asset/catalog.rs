//! Collects the assets of all workflows, with their tasks and the edges between them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use quorate_model::workflow::{Definition, DefinitionId, TaskDefinition};
use quorate_model::{AssetCondition, Name, Namespace, SettingKind, Settings};
use quorate_spec::lineage::{Database, Dataset, Lineage};
use quorate_wire::view::AssetTask;

use super::dbt::{self, Relations};
use crate::backend::StoreError;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::memory::digest;

/// How many dbt tasks have their models read at a time.
const READS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Asset {
    pub(crate) namespace: Namespace,
    pub(crate) name: String,
    pub(crate) dataset: Option<Dataset>,
    pub(super) unknown: Option<&'static str>,
    /// Whether a task has it in `outlets`.
    pub(super) is_declared: bool,
    pub(super) producers: BTreeSet<AssetTask>,
    pub(super) readers: BTreeSet<AssetTask>,
    /// The columns, and the workflow that names them.
    pub(super) columns: Option<(Name, Vec<String>)>,
    /// The rows that dbt has reported.
    pub(super) rows: Option<u64>,
    /// Whether the row count of a producer is not that of the asset.
    pub(super) is_uncounted: bool,
}

/// The assets, ordered by namespace and name.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) assets: Vec<Asset>,
    /// For each asset, those from which it is made and those that are made from it. Each comes with the
    /// workflow that does so.
    pub(super) neighbours: Vec<[Vec<(usize, Name)>; 2]>,
}

/// The latest version of a workflow, with the datasets of each of its tasks.
struct Stored {
    name: Name,
    definition: Arc<Definition>,
    tasks: Arc<Vec<Lineage>>,
}

/// All workflows, and their dbt tasks.
struct Workflows {
    all: Vec<Stored>,
    dbt: Vec<(Name, Name)>,
    connections: Settings,
}

impl Workflows {
    /// Blocks.
    fn read(app: &AppState) -> (Arc<Self>, u128) {
        let (inputs, connections, settings) = app.with_state(|state| {
            let connections = state.settings(SettingKind::Connection);
            let settings = digest(Vec::from_iter(
                connections.iter().map(|(name, it)| (name, it.changed.index, &it.shared_with)),
            ));
            // A rename and a deletion change the list of names, and all else adds a version.
            let names =
                state.workflows().iter().map(|(name, it)| (name, it.latest().1.created_index));
            (digest((Vec::from_iter(names), settings)), connections, settings)
        });
        if let Some(kept) = app.assets.get((), inputs) {
            return (kept, inputs);
        }
        let latest: Vec<(Name, DefinitionId, Arc<Definition>)> = app.with_state(|state| {
            let ids = state.workflows().iter().map(|(name, it)| (name, it.latest().1.definition));
            ids.map(|(name, id)| (name.clone(), id, Arc::clone(state.definition(id)))).collect()
        });
        let (mut all, mut dbt) = (Vec::new(), Vec::new());
        for (name, id, definition) in latest {
            let own = digest((id, settings));
            let tasks = app.assets.get(&name, own).unwrap_or_else(|| {
                let each =
                    definition.tasks.iter().map(|it| Lineage::of(&definition, it, &connections));
                app.assets.put(&name, own, Vec::from_iter(each))
            });
            let own = definition.tasks.iter().filter(|it| is_counted(it) && dbt::is_dbt(it));
            dbt.extend(own.map(|it| (name.clone(), it.id.clone())));
            all.push(Stored { name, definition, tasks });
        }
        (app.assets.put((), inputs, Self { all, dbt, connections }), inputs)
    }
}

/// A hook belongs to no date.
fn is_counted(task: &TaskDefinition) -> bool {
    task.hook.is_none() && !task.disabled
}

impl Catalog {
    pub(crate) async fn read(app: &Arc<AppState>) -> Result<Arc<Self>, ApiError> {
        let runs = super::read(app, |_, summaries| {
            let (workflows, inputs) = Workflows::read(summaries.app);
            let each = workflows.dbt.iter().map(|(workflow, task)| {
                Ok(summaries.of(workflow)?.tasks.get(task).map(|it| it.selections.clone()))
            });
            Ok((each.collect::<Result<Vec<_>, String>>()?, workflows, inputs))
        });
        let (runs, workflows, inputs) = runs.await?;
        let each = workflows.dbt.iter().zip(runs).map(|((workflow, task), run)| {
            dbt::relations(app, (workflow, task), run.unwrap_or_default())
        });
        let found: Vec<_> = stream::iter(Vec::from_iter(each)).buffered(READS_MAX).collect().await;
        let inputs = digest((inputs, Vec::from_iter(found.iter().map(|it| it.1))));
        if let Some(kept) = app.assets.get((), inputs) {
            return Ok(kept);
        }
        let built = tokio::task::spawn_blocking(move || {
            let models =
                workflows.dbt.iter().zip(&found).map(|((name, task), it)| ((name, task), &*it.0));
            Builder::default().build(&workflows, &models.collect())
        });
        Ok(app.assets.put((), inputs, built.await.map_err(|error| StoreError(error.to_string()))?))
    }
}

#[derive(Default)]
struct Builder {
    assets: Vec<Asset>,
    by_name: BTreeMap<(Namespace, String), usize>,
    by_dataset: BTreeMap<(Namespace, Dataset), usize>,
    edges: BTreeSet<(usize, usize, Name)>,
}

fn user(workflow: &Name, task: Option<&Name>, through: &str) -> AssetTask {
    AssetTask { workflow: workflow.clone(), task: task.cloned(), through: through.to_owned() }
}

impl Builder {
    fn named(&mut self, namespace: &Namespace, name: &str) -> usize {
        *self.by_name.entry((namespace.clone(), name.to_owned())).or_insert_with(|| {
            self.assets.push(Asset {
                namespace: namespace.clone(),
                name: name.to_owned(),
                ..Asset::default()
            });
            self.assets.len() - 1
        })
    }

    fn stored_at(&mut self, namespace: &Namespace, dataset: &Dataset) -> usize {
        *self.by_dataset.entry((namespace.clone(), dataset.clone())).or_insert_with(|| {
            let (namespace, dataset) = (namespace.clone(), Some(dataset.clone()));
            self.assets.push(Asset { namespace, dataset, ..Asset::default() });
            self.assets.len() - 1
        })
    }

    /// A task that declares an asset and also writes its table is one producer.
    fn produce(&mut self, asset: usize, producer: AssetTask) {
        let all = &mut self.assets[asset].producers;
        if !all.iter().any(|it| (&it.workflow, &it.task) == (&producer.workflow, &producer.task)) {
            all.insert(producer);
        }
    }

    fn declare(
        &mut self,
        (workflow, task): (&Name, &Name),
        outlet: &str,
        dataset: Option<&Dataset>,
    ) {
        let namespace = workflow.namespace();
        let at = self.named(&namespace, outlet);
        self.assets[at].is_declared = true;
        self.produce(at, user(workflow, Some(task), "outlet"));
        if let Some(dataset) = dataset {
            self.assets[at].dataset.get_or_insert_with(|| dataset.clone());
            self.by_dataset.entry((namespace, dataset.clone())).or_insert(at);
        }
    }

    fn build(
        mut self,
        workflows: &Workflows,
        models: &BTreeMap<(&Name, &Name), &Relations>,
    ) -> Catalog {
        let mut databases = BTreeMap::<&Namespace, Vec<Database>>::new();
        for Stored { name, definition, tasks } in &workflows.all {
            let namespace = &*definition.namespace;
            let stored = || {
                Database::stored(namespace.settings(&workflows.connections).map(|it| &it.1.value))
            };
            let known = databases.entry(namespace).or_insert_with(stored);
            for (task, lineage) in
                definition.tasks.iter().zip(tasks.iter()).filter(|(it, _)| is_counted(it))
            {
                for database in &lineage.databases {
                    known.extend((!known.contains(database)).then(|| database.clone()));
                }
                for (outlet, dataset) in &lineage.outlets {
                    self.declare((name, &task.id), outlet, dataset.as_ref());
                }
            }
        }
        for stored in &workflows.all {
            let (known, declared) =
                (&databases[&*stored.definition.namespace], self.declared_reads(stored));
            let tasks = stored.definition.tasks.iter().zip(stored.tasks.iter()).zip(declared);
            for ((task, lineage), declared) in tasks.filter(|((it, _), _)| is_counted(it)) {
                let relations = models.get(&(&stored.name, &task.id)).copied();
                self.add_task(
                    (&stored.name, task),
                    lineage,
                    &declared,
                    relations.map(|it| (it, &known[..])),
                );
            }
        }
        self.finish()
    }

    /// Adds a workflow's waits, triggers and schedules. Returns the assets that come before each task.
    fn declared_reads(&mut self, Stored { name, definition, .. }: &Stored) -> Vec<BTreeSet<usize>> {
        let (mut shared, mut own) = (BTreeSet::new(), BTreeMap::<&Name, BTreeSet<usize>>::new());
        for read in definition.asset_reads() {
            let at = self.named(&read.workflow.namespace(), read.asset);
            self.assets[at].readers.insert(user(
                name,
                read.reader,
                read.reader.map_or("trigger", |_| "wait"),
            ));
            read.reader.map_or(&mut shared, |id| own.entry(id).or_default()).insert(at);
        }
        let conditions = definition.schedules.iter().flat_map(|it| it.assets.iter());
        for asset in conditions.flat_map(AssetCondition::assets) {
            let at = self.named(&definition.namespace, asset);
            self.assets[at].readers.insert(user(name, None, "schedule"));
            shared.insert(at);
        }
        let before = |task: &TaskDefinition| {
            let (mut found, mut seen) = (shared.clone(), BTreeSet::new());
            let mut open = if task.outlets.is_empty() { Vec::new() } else { task.needs.clone() };
            while let Some(need) = open.pop() {
                let need = &definition.tasks[need as usize];
                found.extend(own.get(&need.id).into_iter().flatten());
                let outlets =
                    need.outlets.iter().map(|it| (definition.namespace.0.clone(), it.clone()));
                found.extend(outlets.filter_map(|it| self.by_name.get(&it)));
                open.extend(
                    need.needs.iter().filter(|&&it| need.outlets.is_empty() && seen.insert(it)),
                );
            }
            found
        };
        definition.tasks.iter().map(before).collect()
    }

    fn add_task(
        &mut self,
        (workflow, task): (&Name, &TaskDefinition),
        lineage: &Lineage,
        declared: &BTreeSet<usize>,
        dbt: Option<(&Relations, &[Database])>,
    ) {
        let (namespace, mut lineage) = (workflow.namespace(), lineage.clone());
        let this =
            user(workflow, Some(&task.id), if dbt.is_some() { "dbt" } else { task.action.kind() });
        if let Some((Ok(relations), known)) = dbt {
            let dataset = |name: &String| Database::of_relation(name, known);
            let datasets = relations.keys().filter_map(|name| Some((name, dataset(name)?)));
            let datasets = BTreeMap::from_iter(datasets);
            for (relation, dataset) in datasets.iter().map(|(&name, it)| (&relations[name], it)) {
                if let Some(sources) = &relation.sources {
                    let sources = sources.iter().filter_map(|name| datasets.get(name).cloned());
                    lineage.writes.insert(dataset.clone(), sources.collect());
                    lineage.columns.insert(dataset.clone(), relation.columns.clone());
                    let at = self.stored_at(&namespace, dataset);
                    (self.assets[at].rows, self.assets[at].is_uncounted) = (relation.rows, true);
                } else {
                    lineage.reads.insert(dataset.clone());
                }
            }
        }
        let reads = Vec::from_iter(lineage.reads.iter().map(|it| self.stored_at(&namespace, it)));
        reads.iter().for_each(|&at| _ = self.assets[at].readers.insert(this.clone()));
        for (dataset, sources) in &lineage.writes {
            let at = self.stored_at(&namespace, dataset);
            self.produce(at, this.clone());
            self.assets[at].is_uncounted |= lineage.is_uncounted;
            if let Some(columns) = lineage.columns.remove(dataset).filter(|it| !it.is_empty()) {
                self.assets[at].columns = Some((workflow.clone(), columns));
            }
            let sources = Vec::from_iter(sources.iter().map(|it| self.stored_at(&namespace, it)));
            self.edges.extend(sources.into_iter().map(|from| (from, at, workflow.clone())));
        }
        for (outlet, dataset) in &lineage.outlets {
            let at = self.named(&namespace, outlet);
            self.assets[at].is_uncounted |= lineage.is_uncounted;
            // The tables that a task reads say more than the waits before it.
            let is_written = dataset.as_ref().is_some_and(|it| lineage.writes.contains_key(it));
            let sources = if reads.is_empty() {
                Vec::from_iter(declared)
            } else {
                Vec::from_iter(reads.iter().filter(|_| !is_written))
            };
            self.edges.extend(sources.into_iter().map(|&from| (from, at, workflow.clone())));
        }
        if let Some(why) = lineage.unknown.or_else(|| dbt?.0.as_ref().err().copied()) {
            let at =
                self.named(&namespace, &format!("unknown:{}/{}", workflow.local_str(), task.id));
            self.assets[at].unknown = Some(why);
            self.produce(at, this);
        }
    }

    /// Names the tables, and sorts all assets. Tables of the same name also get that of their server.
    fn finish(self) -> Catalog {
        let Self { assets, by_name, edges, .. } = self;
        let mut uses = BTreeMap::<_, usize>::from_iter(by_name.into_keys().map(|it| (it, 1)));
        let key = |it: &Asset| {
            Some((
                it.namespace.clone(),
                it.dataset.as_ref().filter(|_| it.name.is_empty())?.name.clone(),
            ))
        };
        assets.iter().filter_map(key).for_each(|it| *uses.entry(it).or_default() += 1);
        let mut all = Vec::from_iter(assets.into_iter().enumerate());
        for (_, asset) in &mut all {
            let Some((own, Dataset { server, name })) = key(asset).zip(asset.dataset.as_ref())
            else {
                continue;
            };
            asset.name = match server.split_once("://") {
                Some(("s3" | "gs" | "hdfs" | "kafka", _)) => format!("{server}/{name}"),
                _ if uses[&own] == 1 => name.clone(),
                host => format!("{name}@{}", host.map_or(&**server, |it| it.1)),
            };
        }
        all.sort_unstable_by(|(_, a), (_, b)| {
            (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name))
        });
        let mut position = vec![0; all.len()];
        all.iter().enumerate().for_each(|(at, (old, _))| position[*old] = at);
        let mut neighbours = vec![<[Vec<_>; 2]>::default(); all.len()];
        for (from, to, workflow) in edges.into_iter().filter(|it| it.0 != it.1) {
            neighbours[position[to]][0].push((position[from], workflow.clone()));
            neighbours[position[from]][1].push((position[to], workflow));
        }
        Catalog { assets: all.into_iter().map(|it| it.1).collect(), neighbours }
    }
}
