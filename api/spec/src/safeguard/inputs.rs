//! Follows templates back to the inputs that they read: through `env`, the defaults of parameters,
//! `for_each` items and the parameters of sub-workflows.

use std::collections::BTreeSet;

use quorate_expression::syntax::{Part, Tree};
use quorate_model::Settings;
use quorate_model::workflow::{Call, Definition, ParamKind, TaskDefinition};
use serde_json::Value;

use super::destination::{is_url, names_host};
use super::file_path::computed_references;
use super::written::strings_behind;
use super::{INHERITED_ENV, Sensitive, WHOLE_ENV, allowed};
use crate::reference::{Reference, Root, references_in, references_of_condition};

/// Returns the start of an HTTP URL template, up to the literal character that ends its host and
/// port. Returns the whole template if there is no such character.
pub(super) fn origin(url: &str) -> &str {
    // A statement or a comment can split the `://`.
    if url.contains("${%") || url.contains("${{#") || url.trim_start().starts_with('/') {
        return url;
    }
    for (from, literal) in Tree::of_template(url).unwrap_or_default().literals() {
        let host = literal.find("://").filter(|&at| !literal[..at].contains(['/', '?', '#']));
        let host = host.map_or(0, |at| at + "://".len());
        if let Some(at) = literal[host..].find(['/', '?', '#']) {
            // Extra slashes after the scheme are ignored, so the host is still to come.
            return if host > 0 && at == 0 { url } else { &url[..from + host + at] };
        }
    }
    url
}

/// Whether a template is an HTTP URL.
pub(super) fn is_web_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

/// Collects the inputs that the author has not released.
pub(super) struct Tracer<'d> {
    definition: &'d Definition,
    allowed: BTreeSet<String>,
    /// The cluster's variables.
    variables: Settings,
    /// Whether the values name hosts. A parameter with a fixed set of values is then harmless.
    is_for_hosts: bool,
    is_nested: bool,
    /// Whether a parameter is left out if it reaches the current value unchanged.
    pub(super) skips_whole: bool,
    /// The references that were followed, each with its task.
    seen: BTreeSet<(u32, [bool; 2], String)>,
    /// The references that are still to be followed. A list avoids recursion over long chains.
    open: Vec<(Reference, bool)>,
    found: Vec<Sensitive>,
}

impl<'d> Tracer<'d> {
    /// Creates a tracer that collects the released inputs too.
    pub(super) fn for_all(definition: &'d Definition) -> Self {
        let (allowed, variables, seen, open, found) = Default::default();
        let (is_for_hosts, is_nested, skips_whole) = (false, false, false);
        Self {
            definition,
            allowed,
            variables,
            is_for_hosts,
            is_nested,
            skips_whole,
            seen,
            open,
            found,
        }
    }

    pub(super) fn for_conditions(definition: &'d Definition) -> Self {
        Self { allowed: allowed(definition), ..Self::for_all(definition) }
    }

    pub(super) fn for_hosts(definition: &'d Definition, variables: Settings) -> Self {
        Self { is_for_hosts: true, variables, ..Self::for_conditions(definition) }
    }

    pub(super) fn finish(self) -> Vec<Sensitive> {
        self.found
    }

    /// Traces the `when` of a task and the arms of its switch.
    pub(super) fn conditions(&mut self, at: u32, task: &TaskDefinition) {
        let arms = task.action.switch().into_iter().flat_map(|switch| &switch.arms);
        for text in task.when.iter().chain(arms.map(|arm| &arm.when)) {
            self.open.extend(references_of_condition(text).into_iter().map(|it| (it, false)));
        }
        self.follow(at);
    }

    /// Traces an environment variable if it probably names a host, judging by its name, its
    /// template or the author's values in it. Returns whether it does.
    pub(super) fn variable(&mut self, task: u32, name: &str, text: &str) -> bool {
        if names_host(name, text) {
            self.template(task, text);
            return true;
        }
        let tree = Tree::of_template(text).unwrap_or_default();
        let urls_behind = |read| {
            let spec = &self.definition.tasks[task as usize];
            let mut all = strings_behind(self.definition, &self.variables, spec, read);
            all.retain(|one| is_url(one));
            all
        };
        if urls_behind(references_in(tree.paths())).is_empty() {
            return false;
        } else if text.contains("${%") {
            self.template(task, text);
            return true;
        }
        let mut hosts = Vec::new();
        for part in &tree.parts {
            let Part::Output(at, node) = part else { continue };
            let urls = urls_behind(references_in(node.paths()));
            if !urls.is_empty() {
                // The text that follows a URL can extend its host.
                let is_web = urls.iter().all(|url| is_web_url(url));
                hosts.push(if is_web { origin(&text[*at..]) } else { &text[*at..] });
            }
        }
        for host in hosts {
            self.template(task, host);
        }
        true
    }

    pub(super) fn template(&mut self, task: u32, text: &str) {
        self.push_text(text);
        self.follow(task);
    }

    pub(super) fn tree(&mut self, task: u32, value: &Value) {
        self.push_tree(value);
        self.follow(task);
    }

    /// Records an input as it is.
    pub(super) fn input(&mut self, task: u32, input: &str) {
        if !self.allowed.contains(input) {
            self.found.push(Sensitive { input: input.to_owned(), task, is_nested: self.is_nested });
        }
    }

    /// Traces the sensitive inputs of a sub-workflow to the inputs of its caller.
    pub(super) fn call(&mut self, task: u32, call: &Call, inputs: &BTreeSet<String>) {
        self.is_nested = true;
        let env = &self.definition.tasks[task as usize].env;
        for input in inputs {
            if let Some(name) = input.strip_prefix("params.") {
                self.tree(task, &call.params.value()[name]);
            } else if !call.workflow.is_in(&self.definition.namespace) {
                // Only parameters reach another namespace.
            } else if input.starts_with("vars") && call.is_awaited {
                self.input(task, input);
            } else if input == INHERITED_ENV {
                for (name, text) in env {
                    self.variable(task, name, text);
                }
                self.input(task, input);
            } else if let Some(wanted) = input.strip_prefix("env.") {
                let env = env.iter().filter(|(name, _)| input == WHOLE_ENV || *name == wanted);
                env.for_each(|(_, text)| self.template(task, text));
                self.input(task, input);
            }
        }
        self.is_nested = false;
    }

    fn push_text(&mut self, text: &str) {
        let text = if self.is_for_hosts && is_web_url(text) { origin(text) } else { text };
        let tree = Tree::of_template(text).unwrap_or_default();
        self.open.extend(references_in(tree.paths()).into_iter().map(|it| (it, self.skips_whole)));
        if self.skips_whole {
            self.open.extend(computed_references(&tree).into_iter().map(|it| (it, false)));
        }
    }

    fn push_tree(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.push_text(text),
            Value::Array(items) => items.iter().for_each(|item| self.push_tree(item)),
            Value::Object(fields) => fields.values().for_each(|field| self.push_tree(field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn follow(&mut self, task: u32) {
        let (definition, outer) = (self.definition, self.skips_whole);
        while let Some((Reference { root, fields, .. }, skips_whole)) = self.open.pop() {
            self.skips_whole = skips_whole;
            let name = fields.first().map(String::as_str);
            let input = name.map_or_else(|| root.clone(), |name| format!("{root}.{name}"));
            if !self.seen.insert((task, [self.is_nested, skips_whole], input.clone())) {
                continue;
            }
            let is_meant = |other: &str| name.is_none_or(|name| name == other);
            let each = definition.tasks[task as usize].for_each.as_ref();
            if let Some(each) = each.filter(|each| each.name.as_str() == root) {
                self.push_tree(&each.items.value());
                continue;
            }
            match Root::find(&root) {
                Some(Root::Vars | Root::Tasks) => self.input(task, &input),
                Some(Root::Env) => {
                    let env = definition.env.iter().filter(|(name, _)| is_meant(name));
                    env.for_each(|(_, text)| self.push_text(text));
                }
                Some(Root::Params) => {
                    let names = definition.params.keys().filter(|name| is_meant(name.as_str()));
                    names.for_each(|name| self.param(task, name.as_str()));
                }
                Some(Root::Run | Root::Secrets | Root::Workflow) | None => {}
            }
        }
        self.skips_whole = outer;
    }

    fn param(&mut self, task: u32, name: &str) {
        let (param, input) = (&self.definition.params[name], format!("params.{name}"));
        let is_limited = !param.rules.choices.is_empty()
            || matches!(param.kind, ParamKind::Bool | ParamKind::Secret);
        if self.allowed.contains(&input) || (self.is_for_hosts && is_limited) {
            return;
        }
        if !self.skips_whole {
            self.input(task, &input);
        }
        if let Some(default) = &param.default {
            self.push_tree(&default.value());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_ends_at_the_first_literal_slash_after_the_host() {
        for (url, expected) in [
            ("https://a.example/${{ params.id }}", "https://a.example"),
            ("https://a.example?q=${{ params.id }}", "https://a.example"),
            ("${{ vars.api }}/v1/${{ params.id }}", "${{ vars.api }}"),
            ("${{ vars.s }}://${{ vars.h }}/${{ params.id }}", "${{ vars.s }}://${{ vars.h }}"),
        ] {
            assert_eq!(origin(url), expected);
        }
        for whole in [
            "https://a.example${{ params.path }}",
            "${{ vars.api | trim('/') }}${{ params.path }}",
            "https:///${{ params.host }}",
            "/${{ params.path }}",
            "https://${{# a/b #}}${{ params.host }}",
            "${% if params.a %}https://a/${% endif %}${{ params.b }}",
        ] {
            assert_eq!(origin(whole), whole);
        }
    }

    #[test]
    fn no_spelling_hides_an_input() {
        let file = "params: {a: x, host: y}\nrun: x";
        let definition = crate::parse(file, Some("w")).unwrap().definition;
        for text in [
            "${{ params['a'] }}${{ params['ho' ~ 'st'] }}",
            "${{ params['ho' 'st'] }}",
            "${% set params = params.host %}${{ params }}",
            "${% filter replace('x', params.host) %}x${% endfilter %}",
            "https://${{# a/b #}}${{ params.host }}",
        ] {
            let mut tracer = Tracer::for_hosts(&definition, Settings::default());
            tracer.template(0, text);
            assert!(tracer.finish().iter().any(|it| it.input == "params.host"), "{text}");
        }
    }
}
