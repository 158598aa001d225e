//! Resolves `${name}` at import time to the source that DolphinScheduler would use at run time.
//!
//! From strongest to weakest, the sources are: a local parameter, an upstream task, a global
//! parameter, a project parameter and a built-in one. In 2.x, a global parameter beats an upstream
//! task. From 3.3, an upstream task beats them all, but only if another source declares the name
//! with the direction `IN`. A name without a source stays in the text.

use std::collections::{BTreeSet, HashMap};

use quorate_expression::dolphin_time::{self as time, BUILT_IN_TIMES, TIME_BYTES_MAX};

use super::catalog::locals;
use super::context::Context;
use super::model::{Param, Version};
use super::shape::{Input, Shape};
use super::text::{self, Part, Text, Token};
use crate::report::NeedKind;
use crate::{names, password};

/// How deeply parameters may refer to each other.
const DEPTH_MAX: usize = 16;

/// The text that the parameters of one task may expand to, in bytes.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// The place for which names are resolved: a task, or the whole workflow.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) task: Option<usize>,
    /// The local parameters with the direction `IN`.
    pub(super) locals: Vec<Param>,
    /// The local parameters that were used.
    pub(super) used: BTreeSet<String>,
    /// The tasks whose outputs are visible. Computed on first use.
    pub(super) upstream: Option<BTreeSet<usize>>,
    /// Names that the converter itself defines.
    pub(super) extra: Vec<(String, Text)>,
    /// The environment that a new secret belongs to, instead of the workflow.
    pub(super) owner: Option<String>,
    /// How many of the task's first resources are shipped, or became part of the task.
    pub(super) shipped_resources: usize,
    /// The paths of the task's resources.
    pub(super) resources: BTreeSet<String>,
    /// The reason why the task cannot be converted.
    pub(super) fault: Option<String>,
    /// The parameters that are being expanded. A local parameter may refer to a weaker one with
    /// the same name.
    open: Vec<(Origin, String)>,
    expanded_bytes: usize,
    /// The sources of the expressions that names were resolved to.
    pub(super) inputs: HashMap<String, Input>,
    /// Whether global parameters hide the values of tasks.
    pub(super) prefers_global: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Local,
    Upstream,
    Global,
    Project,
    BuiltIn,
}

/// The value of a name.
#[derive(Clone, Debug)]
pub(super) struct Resolved {
    pub(super) text: Text,
    /// The DolphinScheduler type, such as `INTEGER`.
    pub(super) kind: String,
    pub(super) origin: Origin,
}

impl Resolved {
    pub(super) fn is_number(&self) -> bool {
        matches!(self.kind.as_str(), "INTEGER" | "LONG" | "FLOAT" | "DOUBLE")
    }

    fn built_in(text: Text) -> Self {
        Self { text, kind: String::new(), origin: Origin::BuiltIn }
    }
}

/// A task that sets a name.
#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) task: usize,
    /// The name of the Quorate output.
    pub(super) output: String,
    /// The declaration, whose value applies if the task sets none.
    pub(super) param: Param,
}

impl Context<'_, '_> {
    /// Starts to resolve names for a task, or for the workflow.
    pub(super) fn enter(&mut self, task: Option<usize>) {
        let mut locals = task.map(|at| locals(self.task(at))).unwrap_or_default();
        locals.retain(|param| !param.out);
        self.scope = Scope { task, locals, ..Scope::default() };
    }

    /// Resolves the placeholders of a text, and replaces its passwords with secrets.
    pub(super) fn expand(&mut self, source: &str) -> Text {
        self.report_unclosed(source);
        let mut text = Text::default();
        for token in text::tokens(source) {
            text.append(self.expand_token(token));
        }
        text
    }

    /// Like [`Self::expand`], as a template for a key that accepts secrets.
    pub(super) fn template(&mut self, source: &str) -> String {
        self.expand(source).template()
    }

    /// Expands the value of a named setting, such as a header. The name may mark it as a password.
    pub(super) fn setting_text(&mut self, name: &str, value: &str) -> Text {
        if !password::is_sensitive(name) || value.is_empty() || !text::names(value).is_empty() {
            return self.expand(value);
        }
        let scheme = ["Bearer ", "Basic "].into_iter().find(|scheme| value.starts_with(scheme));
        let mut text = Text::literal(scheme.unwrap_or(""));
        let purpose = format!("the value of {name} in the task {}", self.id().unwrap_or_default());
        let secret = self.secret(&value[scheme.map_or(0, str::len)..], &label(name), purpose);
        text.append(Text::secret(secret));
        text
    }

    pub(super) fn report_unclosed(&mut self, source: &str) {
        if text::has_name_after_unclosed(source) {
            self.changed(
                "parameters after an unclosed `${` are replaced; DolphinScheduler stops there",
            );
        }
    }

    /// Reports parameters in a field that DolphinScheduler may pass on as written.
    pub(super) fn report_unreplaced(&mut self, field: &str, source: &str) {
        if !text::placeholders(source).is_empty() {
            self.changed(format!(
                "parameters in {field} are replaced; not every DolphinScheduler release does that"
            ));
        }
    }

    pub(super) fn expand_token(&mut self, token: Token<'_>) -> Text {
        let text = match token {
            Token::Literal(_) => None,
            Token::Name(name) => self.resolve_or_report(name).map(|resolved| resolved.text),
            Token::Time(time) => self.time(time),
            Token::Password(password) => {
                let place = self
                    .id()
                    .map_or_else(|| "a parameter".to_owned(), |id| format!("the task {id}"));
                let purpose = format!("a password that was written in {place}");
                self.changed(password::REPLACED);
                Some(Text::secret(self.secret(password, "password", purpose)))
            }
        };
        text.unwrap_or_else(|| Text::literal(&token.source()))
    }

    fn resolve_or_report(&mut self, name: &str) -> Option<Resolved> {
        let resolved = self.resolve(name);
        if resolved.is_none() {
            self.report_undefined(name);
        }
        resolved
    }

    /// Reports a name without a source, unless it looks like an environment variable or like the
    /// syntax of another tool.
    pub(super) fn report_undefined(&mut self, name: &str) {
        let is_name = |c: char| c.is_alphanumeric() || "_.${}".contains(c);
        if name.chars().all(is_name)
            && self.visible_producers(name).is_empty()
            && name.contains(|c: char| c.is_alphabetic() && !c.is_uppercase())
        {
            self.changed(format!(
                "`${{{name}}}` is not defined in the input and stays as written; if it is a \
                 project or startup parameter, replace it with `${{{{ vars.NAME }}}}`"
            ));
        }
    }

    fn time(&mut self, source: &str) -> Option<Text> {
        let inner = self.expand(source);
        let expression = match (inner.constant(), inner.parts.as_slice()) {
            (Some(constant), _) if constant.len() > TIME_BYTES_MAX => None,
            (Some(constant), _) => time::translate(constant),
            (None, [Part::Literal(head), Part::Value(days)]) => time::with_days(head, days),
            (None, _) => None,
        };
        let shown = text::redact(source);
        if expression.is_none() && (source.contains("yy") || inner.constant().is_none()) {
            self.needs_work(format!("`$[{shown}]` cannot be translated and stays as written"));
        } else if expression.is_some() && inner.constant().is_some_and(time::depends_on_locale) {
            self.changed(format!(
                "`$[{shown}]` uses ISO 8601 weeks and English names, not the server's locale"
            ));
        }
        if expression.is_some() {
            self.use_time(inner.constant().is_some_and(time::has_time_of_day));
        }
        let shape = Shape::of_time(inner.constant().unwrap_or(source));
        Some(self.tracked(expression?, Input { shape, ..Input::default() }))
    }

    /// Records that a value depends on the logical date, and reports where DolphinScheduler reads
    /// the clock instead.
    fn use_time(&mut self, has_time_of_day: bool) {
        self.uses_time = true;
        let (workflow, entry) = (self.workflow, self.entry);
        let is_manual = !workflow.is_scheduled() && !entry.is_called;
        let has_no_params = self.declarations().next().is_none()
            && self.producers.is_empty()
            && entry.inherited.is_empty();
        let is_31 = workflow.since(3, 1, 0) && !workflow.since(3, 2, 0);
        if self.scope.task.is_some() && is_manual && has_time_of_day {
            self.changed("in a manual run, the time of day is the run's start, not the task's");
        } else if self.scope.task.is_some() && !is_manual && is_31 && has_no_params {
            self.changed(
                "times follow the logical date; DolphinScheduler 3.1 reads the clock in a task \
                 without parameters, even in a backfill",
            );
        }
    }

    /// Finds the value of a name.
    pub(super) fn resolve(&mut self, name: &str) -> Option<Resolved> {
        if let Some((_, text)) = self.scope.extra.iter().find(|(other, _)| other == name) {
            return Some(Resolved::built_in(text.clone()));
        }
        if name.contains("${") {
            return self.composed(name);
        }
        if self.scope.prefers_global && self.is_global(name) {
            return self.global(name);
        }
        if self.scope.task.is_some_and(|at| self.task(at).kind == "SWITCH") {
            let weaker = if self.workflow.since(3, 2, 2) { Self::declared } else { Self::global };
            return self.upstream(name, weaker).or_else(|| weaker(self, name));
        }
        if !self.workflow.since(3, 3, 0) {
            let found = self.local(name).or_else(|| self.resolve_shared(name));
            return found.or_else(|| self.project(name)).or_else(|| self.built_in(name));
        }
        if let Some(kind) = self.declared_input(name) {
            self.scope.used.insert(name.to_owned());
            if let Some(resolved) = self.upstream(name, Self::declared) {
                return Some(Resolved { kind, ..resolved });
            }
        } else if !self.visible_producers(name).is_empty() {
            self.changed(format!(
                "`${{{name}}}` does not get the upstream value, because from 3.3 that needs an IN \
                 parameter with this name"
            ));
        }
        self.declared(name)
    }

    fn is_global(&self, name: &str) -> bool {
        self.entry.global(name).is_some() || self.entry.inherited.contains_key(name)
    }

    /// The type of the strongest declaration of a name, if its direction is `IN`.
    fn declared_input(&self, name: &str) -> Option<String> {
        match self.declarations().rfind(|param| param.name == name) {
            Some(param) => (!param.out).then(|| param.kind.clone()),
            None => self.entry.inherited.contains_key(name).then(String::new),
        }
    }

    /// The project, global and local parameters, from weakest to strongest.
    pub(super) fn declarations(&self) -> impl DoubleEndedIterator<Item = &Param> {
        let project = self.catalog.installation.project_params.get(&self.workflow.project_code);
        project.into_iter().flatten().chain(&self.workflow.params).chain(&self.scope.locals)
    }

    /// The names that may have a value in this task, without built-in ones and HTTP responses.
    pub(super) fn known_names(&self) -> BTreeSet<String> {
        let is_seen =
            |name: &&String| !self.workflow.since(3, 3, 0) && !name.ends_with(".response");
        let passed = self.producers.keys().filter(is_seen).chain(self.entry.inherited.keys());
        self.declarations().map(|param| &param.name).chain(passed).cloned().collect()
    }

    /// Finds a value among the sources other than upstream tasks.
    fn declared(&mut self, name: &str) -> Option<Resolved> {
        let found = self.local(name).or_else(|| self.global(name));
        found.or_else(|| self.project(name)).or_else(|| self.built_in(name))
    }

    fn local(&mut self, name: &str) -> Option<Resolved> {
        let param = self.scope.locals.iter().rfind(|param| param.name == name)?.clone();
        self.scope.used.insert(name.to_owned());
        let own = self.inline(&param, Origin::Local)?;
        // From 3.3, a parent's values arrive as startup parameters, which beat local ones.
        let given = self.entry.given.get(name).filter(|_| self.workflow.since(3, 3, 0));
        let Some(mut shape) = given.cloned() else { return Some(own) };
        let new = self.entry.params.get(name).filter(|_| self.entry.global(name).is_none());
        let Some((new, fallback)) = new.zip(own.text.expression()) else {
            self.changed(format!("the parent's `{name}` does not override the local parameter"));
            return Some(own);
        };
        if !param.value.is_empty() && (shape.may_be_empty || shape.is_open) {
            self.changed(format!(
                "an empty `{name}` of the parent does not override the local one"
            ));
        }
        shape.add(&self.shape(&own.text));
        let input = Input { name: name.to_owned(), shape, default: None };
        Some(Resolved { text: self.tracked(format!("(params.{new} or {fallback})"), input), ..own })
    }

    /// Resolves a name such as `host_${stage}` to a choice among the names that it can spell.
    fn composed(&mut self, name: &str) -> Option<Resolved> {
        let spelled = self.expand(name);
        if let Some(constant) = spelled.constant() {
            return if constant.contains("${") { None } else { self.resolve(constant) };
        }
        let (head, tail) = (name.split("${").next()?, name.rsplit('}').next()?);
        let (key, inner) = (spelled.expression()?, text::names(name));
        let (mut choices, mut shape, mut kind) = (Vec::new(), Shape::default(), String::new());
        for other in self.known_names() {
            let is_open = self.scope.open.iter().any(|(_, open)| *open == other);
            let fits = other.starts_with(head) && other.ends_with(tail) && !other.contains("${");
            if !fits || is_open || inner.contains(&other) {
                continue;
            }
            let Some(resolved) = self.resolve(&other) else { continue };
            let Some(value) = resolved.text.expression() else {
                self.needs_work(format!("`${{{name}}}` cannot select the password `{other}`"));
                continue;
            };
            choices.push(format!("{}: {value}", text::quote(&other)));
            shape.add(&self.shape(&resolved.text));
            kind = resolved.kind;
        }
        choices.first()?;
        let expression = format!("{{{}}}[{}]", choices.join(", "), text::bare(&key));
        let text = self.tracked(expression, Input { name: name.to_owned(), shape, default: None });
        Some(Resolved { text, kind, origin: Origin::Global })
    }

    /// Finds the value of a name that must have one. A name that the input does not define must be
    /// a project or startup parameter, and both correspond to a variable.
    pub(super) fn resolve_or_variable(&mut self, name: &str) -> Resolved {
        self.resolve(name).unwrap_or_else(|| {
            let new = names::identifier(name);
            self.notes.need(NeedKind::Variable, &new, "a project or startup parameter");
            self.changed(format!(
                "`${{{name}}}` is not defined in the input, so it is `vars.{new}`"
            ));
            Resolved::built_in(Text::value(format!("vars.{new}")))
        })
    }

    /// Finds a value among those that a sub-workflow receives: upstream and global ones.
    pub(super) fn resolve_shared(&mut self, name: &str) -> Option<Resolved> {
        if self.workflow.version == Version::V2 && self.entry.global(name).is_some() {
            return self.global(name);
        }
        let weaker = |this: &mut Self, name: &str| this.global(name).or_else(|| this.project(name));
        self.upstream(name, weaker).or_else(|| self.global(name))
    }

    /// Counts expanded text. Returns `false`, and refuses the task, if there is too much.
    pub(super) fn spend(&mut self, bytes: usize) -> bool {
        self.scope.expanded_bytes += bytes + 64;
        let fits =
            self.scope.open.len() < DEPTH_MAX && self.scope.expanded_bytes <= EXPANDED_BYTES_MAX;
        if !fits {
            self.scope.fault =
                Some("its parameters are nested too deeply or are too large".to_owned());
        }
        fits
    }

    /// Up to 3.2, global and project parameters are strings, except in the `SWITCH` of releases
    /// before 3.2.2.
    fn kind_of(&self, param: &Param, origin: Origin) -> String {
        let is_switch = self.scope.task.is_some_and(|at| self.task(at).kind == "SWITCH");
        let is_typed = !matches!(origin, Origin::Global | Origin::Project)
            || self.workflow.since(3, 3, 0)
            || (is_switch && !self.workflow.since(3, 2, 2));
        if is_typed { param.kind.clone() } else { "VARCHAR".to_owned() }
    }

    /// Expands the value of a parameter in the current scope.
    pub(super) fn inline(&mut self, param: &Param, origin: Origin) -> Option<Resolved> {
        let key = (origin, param.name.clone());
        if self.scope.open.contains(&key) {
            if origin != Origin::Upstream {
                let name = &param.name;
                self.changed(format!("`{name}` refers to itself, which fails in DolphinScheduler"));
            }
            return None;
        }
        if !self.spend(param.value.len()) {
            return Some(Resolved::built_in(Text::default()));
        }
        let kind = self.kind_of(param, origin);
        if self.entry.is_password(param) {
            let purpose = format!("the value of the parameter {}", param.name);
            let text = Text::secret(self.secret(&param.value, &label(&param.name), purpose));
            return Some(Resolved { text, kind, origin });
        }
        self.scope.open.push(key);
        // Up to 3.1, a value that starts with `$` is first filled from the global parameters.
        let outer = self.scope.prefers_global;
        self.scope.prefers_global |= !self.workflow.since(3, 2, 0) && param.value.starts_with('$');
        let text = self.expand(&param.value);
        self.scope.prefers_global = outer;
        self.scope.open.pop();
        Some(Resolved { text, kind, origin })
    }

    /// The value of a global parameter that is the run parameter `new`.
    fn run_param(&mut self, name: &str, new: &str) -> Text {
        let (param, given) = (self.entry.global(name), self.entry.given.get(name));
        let is_hidden = self.scope.prefers_global;
        let mut value = |prefers_global: bool| {
            let outer = self.scope.prefers_global;
            self.scope.prefers_global |= prefers_global;
            let resolved = param.and_then(|param| self.inline(param, Origin::Global));
            self.scope.prefers_global = outer;
            resolved.map(|one| one.text)
        };
        let at_start = value(true);
        let here = if is_hidden { at_start.clone() } else { value(false) };
        let mut expression = format!("params.{new}");
        // The default may refer to a name that has another value in this task.
        if let Some((at_start, here)) = at_start.as_ref().zip(here.as_ref()).filter(|(a, b)| a != b)
        {
            let Some((at_start, own)) = at_start.expression().zip(here.expression()) else {
                return here.clone();
            };
            expression = format!("({own} if {expression} == {at_start} else {expression})");
        }
        let mut shape = given.cloned().unwrap_or_default();
        here.iter().for_each(|text| shape.add(&self.shape(text)));
        let default = here.filter(|_| given.is_none());
        self.tracked(expression, Input { name: name.to_owned(), shape, default })
    }

    pub(super) fn global(&mut self, name: &str) -> Option<Resolved> {
        let (param, origin) = (self.entry.global(name), Origin::Global);
        if let Some(new) = self.entry.params.get(name) {
            let kind = param.map(|param| self.kind_of(param, origin)).unwrap_or_default();
            return Some(Resolved { text: self.run_param(name, new), kind, origin });
        }
        if self.entry.inherited.contains_key(name) {
            let purpose = format!("the value of {name}, which the parent workflow passed");
            let unknown = format!("${{{name}}} of {}", self.entry.name);
            let password = self.entry.inherited_password(name).unwrap_or(&unknown);
            let text = Text::secret(self.secret(password, &label(name), purpose));
            return Some(Resolved { text, kind: String::new(), origin });
        }
        self.inline(param?, origin)
    }

    fn project(&mut self, name: &str) -> Option<Resolved> {
        let params = self.catalog.installation.project_params.get(&self.workflow.project_code)?;
        let param = params.iter().rfind(|param| param.name == name)?;
        let resolved = self.inline(param, Origin::Project)?;
        let is_plain = |value: &&str| !value.contains("${") && names::identifier(name) == name;
        let Some(value) = resolved.text.constant().filter(is_plain) else { return Some(resolved) };
        self.vars.set(name, value);
        let (shape, default) = (Shape::of(value), Some(resolved.text.clone()));
        let input = Input { name: name.to_owned(), shape, default };
        Some(Resolved { text: self.tracked(format!("vars.{name}"), input), ..resolved })
    }

    fn built_in(&mut self, name: &str) -> Option<Resolved> {
        let is_hidden = self.scope.task.is_some() && !self.scope.prefers_global;
        let is_31 = self.workflow.since(3, 1, 0) && !self.workflow.since(3, 2, 0);
        if is_31 && is_hidden && name.starts_with("system.") && name != "system.datetime" {
            self.changed(format!(
                "DolphinScheduler 3.1 leaves `${{{name}}}` as written, except in a parameter's \
                 value that starts with `$`"
            ));
        }
        if let Some((_, expression)) = BUILT_IN_TIMES.iter().find(|(other, _)| *other == name) {
            self.use_time(name == "system.datetime");
            return Some(Resolved::built_in(Text::value(*expression)));
        }
        let task = self.scope.task.map(|at| self.task(at));
        let constant = match name.strip_prefix("system.")? {
            "workflow.definition.name" => &self.workflow.name,
            "workflow.definition.code" => &self.workflow.code,
            "project.name" => &self.workflow.project_name,
            "project.code" => &self.workflow.project_code,
            "task.definition.name" => &task?.name,
            "task.definition.code" => &task?.code,
            "task.execute.path" => {
                self.changed("`${system.task.execute.path}` is `.`, not an absolute path");
                "."
            }
            id @ ("workflow.instance.id" | "task.instance.id") => {
                self.changed(format!(
                    "`${{{name}}}` is based on the run id, which is not a number"
                ));
                let mut text = Text::value("run.id");
                if id.starts_with("task") {
                    text.push_str(&format!("-{}", self.id()?));
                }
                return Some(Resolved::built_in(text));
            }
            _ => return None,
        };
        (!constant.is_empty()).then(|| Resolved::built_in(Text::literal(constant)))
    }
}

/// The last part of the name of a secret that replaces a parameter.
fn label(name: &str) -> String {
    let is_usable = name.is_ascii() && name.starts_with(char::is_alphabetic);
    if is_usable { name.chars().take(40).collect() } else { "password".to_owned() }
}
