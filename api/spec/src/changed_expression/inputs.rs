//! The values with which an expression is tried: those that the author wrote, and then samples.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::words::Word;
use quorate_expression::{Context, Outcome, RunFacts, Zone, evaluate};
use quorate_model::Json;
use quorate_model::plan::Declarations;
use quorate_model::workflow::{Action, Definition, ForEach, ParamKind, TaskDefinition};
use serde_json::{Map, Value, json};

use crate::kind::Kind;
use crate::{default, value};

/// The logical date of the trials, 2026-03-01T06:07:00Z.
const SAMPLE_TIME_MS: u64 = 1_772_345_220_000;
const DAY_MS: u64 = 86_400_000;

/// The most inputs of one expression, and the most written values of one input, that are tried.
const COUNT_MAX: usize = 16;

/// The length of `tasks.ID.outputs.NAME`, the longest path of an input.
const PATH_MAX: usize = 4;

/// A line in the script of each task that the Python package writes. Their results have types.
pub(super) const PYTHON_RUNTIME: &str = "from quorate import _runtime";

/// A name that an expression reads.
pub(super) struct Input {
    pub(super) path: Vec<String>,
    /// Never empty.
    pub(super) values: Vec<Value>,
    /// How many of the values come from the file or the cluster. The others are samples.
    pub(super) written: usize,
}

pub(super) struct Inputs<'d> {
    definition: &'d Definition,
    tasks: BTreeMap<&'d str, &'d TaskDefinition>,
    /// The cluster's variables, in a check before an upgrade.
    stored: Option<&'d BTreeMap<String, Value>>,
    zone: Zone,
    /// A run with the default of each parameter.
    base: Context,
}

impl<'d> Inputs<'d> {
    pub(super) fn new(
        definition: &'d Definition,
        stored: Option<&'d BTreeMap<String, Value>>,
    ) -> Self {
        let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
        let mut base = Context::default();
        base.set_run(&RunFacts {
            id: "id".to_owned(),
            trigger: "schedule".to_owned(),
            logical_time_ms: SAMPLE_TIME_MS,
            data_since_ms: SAMPLE_TIME_MS - DAY_MS,
            zone: zone.clone(),
        });
        base.set_declarations(Arc::new(Declarations(Arc::new(definition.clone()))));
        base.set_outcome(Outcome::Success);
        base.set("index", &json!(0));
        base.set("workflow", &json!({"name": "name", "labels": definition.labels}));
        let defaults = definition.params.iter().filter_map(|(name, param)| {
            Some((name.to_string(), evaluated(param.default.as_ref()?.value(), &base)?))
        });
        let defaults = Value::Object(defaults.collect());
        base.set("params", &defaults);
        let tasks = definition.tasks.iter().map(|task| (task.id.as_str(), task)).collect();
        Self { definition, tasks, stored, zone, base }
    }

    /// Returns the inputs among the words of an expression.
    pub(super) fn read_by(&self, words: &[Word<'_>], each: Option<&ForEach>) -> Vec<Input> {
        let texts = self.sample_texts(words);
        let paths: BTreeSet<_> = (0..words.len()).map(|at| path_at(words, at)).collect();
        let inputs = paths.iter().filter_map(|path| {
            let (length, mut values, samples) = self.values_of(path, each, &texts)?;
            values.truncate(COUNT_MAX);
            let (written, path) = (values.len(), path[..length].iter().map(|it| (*it).to_owned()));
            values.extend(samples);
            (!values.is_empty()).then(|| Input { path: path.collect(), values, written })
        });
        let mut inputs: Vec<_> = inputs.take(COUNT_MAX).collect();
        inputs.dedup_by(|one, other| one.path == other.path);
        inputs
    }

    /// Builds the context in which each input has the value at its position in `choice`.
    pub(super) fn context(
        &self,
        read: &[Input],
        choice: &[usize],
        task: Option<&TaskDefinition>,
    ) -> Context {
        let (mut context, mut roots) = (self.base.clone(), Map::new());
        for (Input { path, values, .. }, at) in read.iter().zip(choice) {
            let root = roots.entry(&path[0]).or_insert(Value::Null);
            *path[1..].iter().fold(root, |map, key| &mut map[key]) = values[*at].clone();
        }
        for (name, value) in roots {
            let is_item = |each: &ForEach| each.name.as_str() == name;
            if let Some(task) = task.filter(|task| task.for_each.as_ref().is_some_and(is_item)) {
                context.set_loop_item(&name, &value, task.id.as_str());
            } else {
                context.set(name, &value);
            }
        }
        context
    }

    /// A number, a boolean, and the first number of a list or map in the expression.
    fn sample_texts(&self, words: &[Word<'_>]) -> Vec<Value> {
        let listed = words.windows(2).find_map(|pair| match *pair {
            [Word::Sign('[' | '{' | '('), Word::Name(word)] => word.parse::<u64>().ok(),
            _ => None,
        });
        let more = if self.stored.is_some() { &["9", "0"][..] } else { &[] };
        let texts = ["12", "false"].iter().chain(more).map(|text| json!(text));
        texts.chain(listed.map(|number| json!(number.to_string()))).collect()
    }

    /// Returns the length of an input's path, its written values and its samples.
    fn values_of(
        &self,
        path: &[&str],
        each: Option<&ForEach>,
        texts: &[Value],
    ) -> Option<(usize, Vec<Value>, Vec<Value>)> {
        let typed = || vec![json!(12), json!(false)];
        if let Some(each) = each.filter(|each| path.first() == Some(&each.name.as_str())) {
            return Some(match evaluated(each.items.value(), &self.base) {
                Some(Value::Array(items)) => (1, items, Vec::new()),
                Some(_) | None => (1, Vec::new(), typed()),
            });
        }
        let written: Vec<Value> = match *path {
            ["params", name, ..] => return self.of_param(name, texts),
            ["tasks", id, "outputs", _] => {
                let is_text = has_text_outputs(self.tasks.get(id)?);
                return Some((
                    PATH_MAX,
                    Vec::new(),
                    if is_text { texts.to_vec() } else { typed() },
                ));
            }
            ["tasks", _, "state"] => return Some((3, vec![json!("succeeded")], Vec::new())),
            ["tasks", _, "exit_code"] => return Some((3, vec![json!(0)], vec![json!(1)])),
            ["tasks", _, "started_at"] => {
                return Some((3, Vec::new(), vec![json!(self.zone.date_time(SAMPLE_TIME_MS))]));
            }
            ["tasks", _, "item_counts", _] => {
                return Some((PATH_MAX, Vec::new(), vec![json!(0), json!(2)]));
            }
            ["secrets", _] => return Some((2, Vec::new(), vec![json!("***")])),
            ["vars", name, ..] => {
                let own = self.definition.vars.get(name).map(Json::value);
                own.or_else(|| self.stored?.get(name).cloned()).into_iter().collect()
            }
            ["env", name] => {
                let source = self.definition.env.get(name)?;
                if !quorate_expression::is_template(source) {
                    return Some((2, vec![json!(source)], Vec::new()));
                }
                quorate_expression::render(source, &self.base)
                    .into_iter()
                    .map(Value::from)
                    .collect()
            }
            _ => return None,
        };
        let samples = if self.is_open(&written) { texts.to_vec() } else { Vec::new() };
        Some((2, written, samples))
    }

    fn of_param(&self, name: &str, texts: &[Value]) -> Option<(usize, Vec<Value>, Vec<Value>)> {
        let param = self.definition.params.get(name)?;
        let own = param.default.iter().chain(&param.rules.choices).map(Json::value);
        let schedules = self.definition.schedules.iter();
        let given = own.chain(schedules.filter_map(|it| it.params.value().get(name).cloned()));
        let given = given.take(COUNT_MAX).filter_map(|it| evaluated(it, &self.base));
        let written: Vec<_> =
            given.filter_map(|it| value::of_kind(param.kind, &it, &self.zone)).collect();
        let mut samples = match param.kind {
            ParamKind::String if self.is_open(&written) => texts.to_vec(),
            ParamKind::Bool => vec![json!(true), json!(false)],
            _ if !written.is_empty() => Vec::new(),
            ParamKind::Int | ParamKind::Float => vec![json!(2)],
            ParamKind::Date => vec![json!("2026-03-01")],
            ParamKind::Datetime => vec![json!(self.zone.date_time(SAMPLE_TIME_MS))],
            ParamKind::String | ParamKind::Secret | ParamKind::List | ParamKind::Map => Vec::new(),
        };
        samples.retain(|it| value::broken(&param.rules, param.kind, it, &self.zone).is_none());
        Some((2, written, samples))
    }

    /// Whether other text is worth a trial. A default such as `eu` is typical of its parameter, so
    /// validation says nothing about a region named `false`.
    fn is_open(&self, written: &[Value]) -> bool {
        let is_open = |text: &str| {
            let is_numeral = self.stored.is_some() && text.parse::<f64>().is_ok();
            is_numeral || text.is_empty() || text.eq_ignore_ascii_case("true")
        };
        written.iter().all(|value| value.as_str().is_some_and(is_open))
    }
}

fn evaluated(mut value: Value, context: &Context) -> Option<Value> {
    default::evaluate(&mut value, &|text| evaluate(text, context)).ok().map(|()| value)
}

fn has_text_outputs(task: &TaskDefinition) -> bool {
    match &task.action {
        Action::Work { kind, params } => {
            Kind::find(kind.as_str()).and_then(Kind::response).is_none()
                && !params.as_str().contains(PYTHON_RUNTIME)
        }
        Action::Workflow(_) => true,
        Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Wait(_) => false,
    }
}

/// Reads the path that starts at a word, in either spelling: `a.b` or `a['b']`.
fn path_at<'t>(words: &[Word<'t>], at: usize) -> Vec<&'t str> {
    let is_field = at > 0 && words[at - 1] == Word::Sign('.');
    let (Word::Name(root), false) = (words[at], is_field) else { return Vec::new() };
    let (mut path, mut rest) = (vec![root], &words[at + 1..]);
    while let [Word::Sign('.'), Word::Name(key), after @ ..]
    | [Word::Sign('['), Word::Text(key), Word::Sign(']'), after @ ..] = rest
        && path.len() < PATH_MAX
    {
        path.push(key);
        rest = after;
    }
    path
}
