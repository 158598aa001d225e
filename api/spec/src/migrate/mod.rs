//! Converts the workflows that earlier releases compiled in editions 1 and 2.
//!
//! A compiled definition states its edges, timeouts and rules as data, so it needs no old compiler.
//! Only its expressions and the default of `preemptible` change. Tasks keep their positions.
//!
//! Until the leader has stored the result, and in runs that keep an older definition, the planner
//! converts each expression as it evaluates it, with the same function.

mod differences;
mod source;
#[cfg(test)]
mod tests;
mod texts;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use quorate_expression::{TypeError, Types};
use quorate_model::plan::DeclaredTypes;
use quorate_model::workflow::{Action, Definition};
use quorate_model::{Setting, SettingKind, Settings, State};

pub use self::differences::{Surroundings, differences};
use self::source::Source;

/// The author of the pauses of work that cannot be converted. It tells them from those of a user.
pub const PAUSED_BY: &str = "quorate upgrade";

/// An expression whose meaning today's rules cannot keep.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Obstacle {
    /// Where the expression is, such as `task load, when`.
    pub place: String,
    /// Why it cannot be converted.
    pub reason: String,
    /// What to write instead.
    pub fix: String,
}

impl Obstacle {
    fn at(place: impl fmt::Display, error: TypeError) -> Self {
        Self { place: place.to_string(), reason: error.reason, fix: error.help }
    }

    /// Explains why a workflow is paused.
    #[must_use]
    pub fn stops_workflow(&self) -> String {
        format!(
            "an expression cannot be converted to today's rules, so it needs a correction: {self}"
        )
    }

    /// Explains why a run is paused.
    #[must_use]
    pub fn stops_run(&self) -> String {
        format!(
            "an expression cannot be converted to today's rules, so cancel the run, and retry it \
             with `--version latest` once the workflow is corrected: {self}"
        )
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.place, self.reason, self.fix)
    }
}

/// Converts an [older](Definition::is_older) definition. It keeps its meaning, except that a task is
/// preempted only if its file asks for that.
///
/// # Errors
///
/// Returns each expression that cannot be converted.
pub fn convert(older: &Definition) -> Result<Definition, Vec<Obstacle>> {
    let (mut converted, mut obstacles) = (older.clone(), Vec::new());
    texts::each(older, &mut converted, &mut |site, text| match site.convert(text) {
        Ok(new) => *text = new,
        Err(error) => obstacles.push(Obstacle::at(site.place, error)),
    });
    if !obstacles.is_empty() {
        return Err(obstacles);
    }
    let source = Source::of(&older.source);
    for (at, task) in converted.tasks.iter_mut().enumerate().filter(|(_, it)| it.poll.is_none()) {
        // `preemptible: false` has compiled to a refusal already.
        task.conduct.0.refuses_preemption |= !source.states(at, task, &["preemptible"]);
    }
    converted.conventions.0.checks_types = true;
    converted.converted_from.0 = Some(source.edition().unwrap_or(1));
    Ok(converted)
}

/// Returns the edition in which a definition was written, unless that has today's rules.
#[must_use]
pub fn older_edition(definition: &Definition) -> Option<u8> {
    let declared = || Source::of(&definition.source).edition().unwrap_or(1);
    definition.converted_from.or_else(|| definition.is_older().then(declared))
}

/// Whether the file of a definition has the key `edition`.
#[must_use]
pub fn has_edition(definition: &Definition) -> bool {
    Source::of(&definition.source).key("edition").is_some()
}

/// The versions of sub-workflows that a definition calls by number, and that are older.
#[derive(Clone, Debug, Default)]
pub struct Pinned(Vec<(String, Arc<Definition>)>);

impl Pinned {
    /// Looks the versions up.
    #[must_use]
    pub fn of(state: &State, definition: &Definition) -> Self {
        let older = definition.tasks.iter().filter_map(|task| {
            let Action::Workflow(call) = &task.action else { return None };
            let called = state.version_definition(&call.workflow, call.version?)?;
            let place = format!("task {}, version {} of {}", task.id, call.version?, call.workflow);
            called.is_older().then_some((place, called))
        });
        Self(older.collect())
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Lists what keeps a definition from running: its own expressions, those of the versions that it has
/// `pinned`, and those of the stored `environments` that it names.
#[must_use]
pub fn obstacles(
    definition: &Definition,
    pinned: &Pinned,
    environments: &Settings,
) -> Vec<Obstacle> {
    let own = definition.is_older().then(|| convert(definition).err()).flatten();
    let mut all = own.unwrap_or_default();
    for (place, called) in &pinned.0 {
        all.extend(convert(called).err().into_iter().flatten().map(|it| Obstacle {
            place: format!("{place}, {}", it.place),
            fix: "call a corrected version".to_owned(),
            ..it
        }));
    }
    let of_tasks = definition.tasks.iter().filter_map(|task| task.environment.as_ref());
    let named: BTreeSet<_> = of_tasks.chain(&definition.environment).collect();
    for name in named {
        let found = definition.namespace.setting(environments, name);
        let Some((name, setting)) = found.filter(|(_, it)| it.is_older()) else { continue };
        let found = obstacles_in(setting, &DeclaredTypes::indexed(definition));
        all.extend(found.into_iter().map(|it| {
            let place = format!("{} {name}, {}", SettingKind::Environment, it.place);
            Obstacle { place, ..it }
        }));
    }
    all
}

/// Lists the expressions of an environment or a channel that cannot be converted, whichever workflow
/// uses it.
#[must_use]
pub fn obstacles_of_setting(setting: &Setting) -> Vec<Obstacle> {
    if setting.value.kind() == SettingKind::Channel {
        return obstacles_in(setting, &());
    }
    obstacles_in(setting, &DeclaredTypes::indexed(Definition::default()))
}

fn obstacles_in(setting: &Setting, types: &dyn Types) -> Vec<Obstacle> {
    let older = setting.value.templates().filter(|_| !*setting.checks_types);
    let refused = |(name, text): (&String, &String)| {
        texts::convert(text, false, types).err().map(|error| Obstacle::at(name, error))
    };
    older.filter_map(refused).collect()
}
