//! `K8S` tasks.

use serde_json::{Value, json};

use super::context::Context;
use super::fields::{self, Fields};
use super::script::report_unseen;
use super::task::{Body, Converted};
use super::text::{self, Text, escape};
use crate::yaml::Map;

pub(super) fn convert(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let image = params.word("image");
    if image.is_empty() {
        return Err("it has no image".to_owned());
    }
    let mut job = Map::new().with("image", context.template(&image));
    for key in ["command", "args"] {
        job.set_nonempty(key, words(context, params, key)?);
    }
    let namespace = params.object("namespace").word("name");
    let namespace =
        Some(params.word("namespace")).filter(|text| !text.starts_with('{')).unwrap_or(namespace);
    job.set_nonempty("namespace", escape(&namespace));
    params.ignore(&["type", "datasource", "kubeConfig", "cluster"]);
    context.changed(
        "the Job runs in the cluster of the worker's kubeconfig; check `context` and `namespace`",
    );
    let amount = |key: &str| params.word(key).parse::<f64>().ok().filter(|amount| *amount > 0.0);
    let (cpu, memory) = (amount("minCpuCores"), amount("minMemorySpace"));
    job.set_nonempty("cpu", cpu.map(|cores| format!("{:.0}m", cores * 1000.0)));
    job.set_nonempty("memory", memory.map(|size| format!("{size:.0}Mi")));
    if cpu.or(memory).is_some() {
        context.changed(
            "DolphinScheduler set the limits to twice `cpu` and `memory`; use `pod` for that",
        );
    }
    let pull = params.word("imagePullPolicy").to_lowercase();
    job.set_nonempty("pull", Some(pull).filter(|pull| matches!(pull.as_str(), "always" | "never")));
    job.set_nonempty("image_pull_secret", escape(&params.word("pullSecret")));
    let labels = params.objects("customizedLabels");
    let label = |label: &Fields| (label.word("label"), escape(&label.word("value")));
    job.set_nonempty("labels", labels.iter().map(label).collect::<Map>());
    select_nodes(&params.objects("nodeSelectors"), &mut job);
    let outputs = context.outputs();
    report_unseen(context, &outputs);
    let env = environment(context);
    Ok(Body { env, ..Body::of("kubernetes", job) })
}

/// Reads `command` or `args`, which is a YAML list in a string. Only `$(NAME)` is replaced in it.
fn words(context: &mut Context<'_, '_>, params: &Fields, key: &str) -> Result<Vec<String>, String> {
    let written = params.word(key);
    if written.is_empty() {
        return Ok(Vec::new());
    }
    let items: Vec<Value> =
        serde_saphyr::from_str(&written).map_err(|_| format!("its `{key}` is not a YAML list"))?;
    let items: Vec<String> = items.iter().map(fields::text).collect();
    let line = items.join(" ");
    let mut words = Vec::new();
    for item in &items {
        let mut pieces = item.split("$(");
        let mut word = Text::literal(pieces.next().unwrap_or(""));
        for piece in pieces {
            let found = piece
                .split_once(')')
                .and_then(|(name, rest)| Some((context.resolve(name)?.text, rest)));
            let (value, rest) = found.unwrap_or_else(|| (Text::literal("$("), piece));
            word.append(value);
            word.push_str(rest);
        }
        words.push(word);
    }
    if text::redact(&line) != line || words.iter().any(Text::has_secret) {
        return Err(format!("its `{key}` has a password; pass it through `env` from a secret"));
    }
    Ok(words.iter().map(Text::template).collect())
}

/// The container receives every parameter as an environment variable.
fn environment(context: &mut Context<'_, '_>) -> Map {
    let mut env = Map::new();
    for name in context.known_names() {
        let Some(resolved) = context.resolve(&name) else { continue };
        if quorate_spec::check_variable(&name).is_ok() {
            env.set(&name, resolved.text.template());
        } else {
            context.changed(format!(
                "`{name}` is not a valid variable name, so the container lacks it"
            ));
        }
    }
    env
}

fn select_nodes(selectors: &[Fields], job: &mut Map) {
    let values = |selector: &Fields| -> Vec<String> {
        let values = selector.text("values");
        values.split(',').map(str::trim).filter(|value| !value.is_empty()).map(escape).collect()
    };
    if selectors.iter().all(|one| one.word("operator") == "In" && values(one).len() == 1) {
        let pairs = selectors.iter().map(|one| (one.word("key"), values(one).concat()));
        return job.set_nonempty("node_selector", pairs.collect::<Map>());
    }
    let expression = |one: &Fields| {
        let (key, operator) = (one.word("key"), one.word("operator"));
        json!({"key": key, "operator": operator, "values": values(one)})
    };
    let terms = json!([{"matchExpressions": selectors.iter().map(expression).collect::<Vec<_>>()}]);
    let required =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
    job.set("pod", &json!({"spec": {"affinity": {"nodeAffinity": required}}}));
}
