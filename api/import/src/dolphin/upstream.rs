//! The values that tasks pass to later tasks.

use super::context::Context;
use super::fields;
use super::launcher::ANY_MARKER;
use super::model::{Param, Task};
use super::scope::{Origin, Producer, Resolved};
use super::shape::{Input, Shape};
use super::text::{self, Text, bare, quote};
use crate::names;

/// The longest local parameter that an output can refer to. Each is copied into the expression.
const LOCAL_BYTES_MAX: usize = 200;

/// A string literal in which no brace can open or close a template.
fn literal(text: &str) -> String {
    quote(text).replace('{', "\\u007b").replace('}', "\\u007d")
}

impl Context<'_, '_> {
    /// Records the names that the tasks set.
    pub(super) fn find_producers(&mut self) {
        for &at in self.graph.order.iter().filter(|&&at| !self.workflow.tasks[at].disabled) {
            let task = self.task(at);
            let outputs = self.catalog.outputs(self.workflow, task).into_iter();
            let mut found: Vec<_> =
                outputs.map(|one| (names::identifier(&one.name), one)).collect();
            if task.kind == "HTTP" && self.workflow.since(3, 2, 0) {
                let param = Param { name: format!("{}.response", task.name), ..Param::default() };
                found.push(("response".to_owned(), param));
            }
            for (output, param) in found {
                let producers = self.producers.entry(param.name.clone()).or_default();
                producers.push(Producer { task: at, output, param });
            }
        }
    }

    /// The upstream tasks that set a name, in the order in which they run.
    pub(super) fn visible_producers(&mut self, name: &str) -> Vec<Producer> {
        let Some(producers) = self.producers.get(name) else { return Vec::new() };
        let (graph, task) = (self.graph, self.scope.task);
        let upstream = self
            .scope
            .upstream
            .get_or_insert_with(|| task.map(|at| graph.upstream(at)).unwrap_or_default());
        producers.iter().filter(|producer| upstream.contains(&producer.task)).cloned().collect()
    }

    fn always_succeeds(&self, at: usize) -> bool {
        !self.conditional.contains(&at) && !self.is_tested(at)
    }

    /// Whether a task that succeeds always replaces the earlier value of its output.
    fn always_sets(&self, at: usize) -> bool {
        match self.task(at).kind.as_str() {
            "PROCEDURE" => false,
            "SQL" | "SHELL" | "PYTHON" | "REMOTESHELL" => self.workflow.since(3, 2, 2),
            _ => true,
        }
    }

    /// Builds an expression that takes the value from the last upstream task that set it. `weaker`
    /// finds the value that applies if none did.
    pub(super) fn upstream(
        &mut self,
        name: &str,
        weaker: fn(&mut Self, &str) -> Option<Resolved>,
    ) -> Option<Resolved> {
        let producers = self.visible_producers(name);
        let last = producers.last()?.clone();
        if producers.len() > 1 && self.has_race(&producers) {
            let id = &self.entry.ids[last.task];
            self.changed(format!(
                "parallel branches carry different values of `{name}`; the value of {id} is used"
            ));
        }
        let is_final =
            |one: &Producer| self.always_succeeds(one.task) && self.always_sets(one.task);
        let first = producers.iter().rposition(is_final);
        // A start of some tasks may leave out even a task that always sets the value.
        let has_value =
            |it: &Param| !it.value.is_empty() && !text::names(&it.value).contains(&it.name);
        let is_declared = self.entry.params.contains_key(name)
            || self.declarations().any(|it| it.name == name && has_value(it));
        let weaker = if first.is_none() || is_declared { weaker(self, name) } else { None };
        let mut shape = weaker.as_ref().map(|one| self.shape(&one.text)).unwrap_or_default();
        let mut value = self.fallback(name, &weaker.map(|one| one.text).unwrap_or_default());
        for producer in &producers[first.unwrap_or(0)..] {
            let declared = self.inline(&producer.param, Origin::Upstream);
            let declared = declared.map(|one| one.text).unwrap_or_default();
            shape.add(&printed_shape(self.task(producer.task), &producer.param));
            if !declared.parts.is_empty() {
                shape.add(&self.shape(&declared));
            }
            let declared = self.fallback(name, &declared);
            value = self.output_or(producer, &declared, &value);
            if !self.spend(value.len()) {
                break;
            }
        }
        // A condition gets the value as it is. A parent fills the outputs of a run.
        if shape.is_open && self.scope.task.is_some_and(|at| self.task(at).kind != "SWITCH") {
            value = self.with_placeholders(&value);
        }
        let value = self.unless_started_with(name, &value).unwrap_or(value);
        let text = self.tracked(value, Input { name: name.to_owned(), shape, default: None });
        Some(Resolved { text, kind: last.param.kind, origin: Origin::Upstream })
    }

    /// Whether the values of a start beat those of upstream tasks, as in 3.2.1 and 3.2.2.
    pub(super) fn prefers_start(&self) -> bool {
        self.workflow.since(3, 2, 1) && !self.workflow.since(3, 3, 0)
    }

    /// The run parameter that only a start can change, because no parent passes it.
    pub(super) fn start_param(&self, name: &str) -> Option<&String> {
        self.entry.params.get(name).filter(|_| !self.entry.given.contains_key(name))
    }

    /// Lets a start that has changed a global parameter override its upstream `value`.
    fn unless_started_with(&mut self, name: &str, value: &str) -> Option<String> {
        let is_logical = matches!(&*self.task(self.scope.task?).kind, "SWITCH" | "SUB_PROCESS");
        let new = self.start_param(name).filter(|_| self.prefers_start() && !is_logical)?.clone();
        let param = self.entry.global(name)?;
        let outer = std::mem::replace(&mut self.scope.prefers_global, true);
        let default = self.inline(param, Origin::Global);
        self.scope.prefers_global = outer;
        let default = default?.text.expression()?;
        Some(format!("({value} if params.{new} == {default} else params.{new})"))
    }

    /// Fills the placeholders in a computed value, such as a row of a configuration table.
    fn with_placeholders(&self, value: &str) -> String {
        let mut arguments = vec!["run.logical_time".to_owned()];
        arguments.extend((!self.entry.params.is_empty()).then(|| "params".to_owned()));
        let locals = self.scope.locals.iter().filter(|it| {
            !it.value.is_empty()
                && it.value.len() <= LOCAL_BYTES_MAX
                && !self.entry.has_password(it)
        });
        // A parameter such as `day = ${day}` only declares that the task takes the value.
        let locals = locals.filter(|it| !text::names(&it.value).contains(&it.name));
        let pairs = Vec::from_iter(
            locals.map(|it| format!("{}: {}", literal(&it.name), literal(&it.value))),
        );
        arguments.extend((!pairs.is_empty()).then(|| format!("{{{}}}", pairs.join(", "))));
        format!("{value} | dolphin_placeholders({})", arguments.join(", "))
    }

    fn fallback(&mut self, name: &str, text: &Text) -> String {
        text.expression().unwrap_or_else(|| {
            self.changed(format!("`{name}` is empty, not its password, if no task sets it"));
            quote("")
        })
    }

    /// The output of a task, or its `declared` value, or the `earlier` value if the task sets none.
    fn output_or(&self, producer: &Producer, declared: &str, earlier: &str) -> String {
        let (task, at) = (self.reference(producer.task), producer.task);
        let or = |other: &str| format!("{task}.outputs.{} | default({other})", producer.output);
        let is_query = matches!(self.task(at).kind.as_str(), "SQL" | "PROCEDURE");
        let mut kept = Vec::new();
        if !self.always_succeeds(at) || earlier != quote("") {
            kept.push(format!("{task}.state != \"succeeded\""));
        }
        if !is_query && !self.always_sets(at) {
            kept.push(format!("{task}.outputs.{ANY_MARKER} is defined"));
        }
        let value = if kept.is_empty() || declared == earlier {
            or(bare(declared))
        } else {
            or(&format!("{earlier} if {} else {declared}", kept.join(" or ")))
        };
        // A query's output is null where DolphinScheduler sets nothing.
        let unset = if self.always_sets(at) { declared } else { earlier };
        if is_query { format!("({unset} if {} is none else {value})", or("0")) } else { value }
    }

    /// Whether two branches reach a task with values from different tasks. DolphinScheduler then
    /// decides by the times at which the branches end.
    fn has_race(&self, producers: &[Producer]) -> bool {
        // By task: the producer of the value that it passes on, and whether that one won a race.
        let mut carried: Vec<Option<(usize, bool)>> = vec![None; self.graph.order.len()];
        let join = |tasks: Vec<usize>, carried: &[Option<(usize, bool)>]| {
            let sources: Vec<_> = tasks.iter().filter_map(|&at| Some((at, carried[at]?))).collect();
            let &(_, (first, _)) = sources.first()?;
            // Of the branches of a switch, only one runs.
            let meet = sources.iter().any(|(at, _)| !self.conditional.contains(at));
            Some((first, sources.iter().any(|(_, (from, won))| *won || (meet && *from != first))))
        };
        for &at in &self.graph.order {
            let received = join(self.graph.before[at].iter().copied().collect(), &carried);
            if self.scope.task == Some(at) {
                return received.is_some_and(|(_, won)| won);
            }
            let sets = producers.iter().any(|producer| producer.task == at);
            carried[at] = if sets { Some((at, false)) } else { received };
        }
        let ends = self.graph.order.iter().copied().filter(|&at| self.graph.after[at].is_empty());
        join(ends.collect(), &carried).is_some_and(|(_, won)| won)
    }
}

/// The shape of an output, from its type or from the plain values that the script spells out.
pub(super) fn printed_shape(task: &Task, param: &Param) -> Shape {
    match param.kind.as_str() {
        "" | "VARCHAR" | "LIST" => {}
        "TIMESTAMP" => return Shape::of("0 0"),
        _ => return Shape::default(),
    }
    let script = task.params.get("rawScript").map(fields::text).unwrap_or_default();
    let is_plain =
        |value: &&str| value.chars().all(|c| c.is_alphanumeric() || " _-./:,=".contains(c));
    let marker = format!("setValue({}=", param.name);
    let mut shape = if script.contains(&marker) { Shape::default() } else { Shape::open() };
    for rest in script.split(&marker).skip(1) {
        let value = rest.split_once(")}").map(|(value, _)| value).filter(is_plain);
        shape.add(&value.map_or_else(Shape::open, Shape::of));
    }
    shape
}
