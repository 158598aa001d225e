//! The `kubernetes` task kind: a Job, from short fields or a pod template.
//!
//! The API server validates the pod template. This module checks only the parts that Quorate
//! depends on.

use quorate_expression::is_template;
use quorate_model::workflow::SlotKind;
use serde_json::{Map, Value as Json, json};

use super::{Kind, Palette, Response, Runs, template, templates, tree};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Node, Value};
use crate::exposure::{Destination, Exposure, Sent};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, key, keys, shape};
use crate::warning::Warning;

/// Maximum size of a namespace's name.
const NAMESPACE_BYTES_MAX: usize = 63;

/// The suffixes of a Kubernetes quantity. Two-letter suffixes come first.
const SUFFIXES: [&str; 13] =
    ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei", "m", "k", "M", "G", "T", "P", "E"];

const PULL_POLICIES: [(&str, &str); 3] =
    [("missing", "IfNotPresent"), ("always", "Always"), ("never", "Never")];

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Run a Kubernetes Job.
        "kubernetes" | "k8s": {"$ref": "#/$defs/kubernetes"},
    },
    tables: &[&KUBERNETES, &POD],
    task_keys: &[],
    runs: Runs::Job {
        slot: |_| SlotKind::Remote,
        prerequisite: "a kubeconfig or in-cluster credentials",
    },
    exposure: Exposure {
        env: Sent::All,
        destinations: &[
            Destination::Value("/image"),
            Destination::Value("/context"),
            Destination::Value("/namespace"),
            Destination::Value("/pod/spec/containers/*/image"),
            Destination::Value("/pod/spec/initContainers/*/image"),
        ],
        scripts: &["/run"],
    },
    palette: Palette {
        label: "Kubernetes",
        id: "job",
        value: r#"{"image": "alpine:3", "command": ["echo", "hello"]}"#,
        icon: "M8 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM8 1.5v13M2.4 4.7l11.2 6.6m0-6.6L2.4 11.3",
    },
    read,
};

static KUBERNETES: Schema = Schema {
    what: "`kubernetes`",
    pointer: "/$defs/kubernetes",
    rules: shape!({
        "anyOf": [{"required": ["image"]}, {"required": ["pod"]}],
        "$defs": {
            "kubernetes_quantity": {
                "type": ["string", "number"], "minimum": 0,
                "pattern": "^([0-9]+(\\.[0-9]+)?(m|k|[MGT]|[KMGT]i)?|[a-z0-9.-]*\\$\\{\\{[ -~]*)$",
            },
        },
    }),
    keys: keys! {
        /// Container image.
        "image": {"type": "string", "pattern": "^[!-~][ -~]*$", "examples": ["alpine:3"]},
        /// Program and arguments that replace the image's entrypoint. No shell is involved.
        "command" | "cmds": {
            "type": "array", "items": {"$ref": "#/$defs/scalar"},
            "examples": [["sh", "-c", "echo hello"]],
        },
        /// Arguments that replace the image's default arguments.
        "args" | "arguments": {"type": "array", "items": {"$ref": "#/$defs/scalar"}},
        /// Shell script to run in the image, instead of `command` and `args`.
        "run": {"type": "string", "pattern": "\\S"},
        /// Context in the worker's kubeconfig. Defaults to the current context.
        "context": {"type": "string"},
        /// Namespace of the Job. The worker must allow it. Defaults to the context's namespace.
        "namespace": {
            "type": "string",
            "pattern": "^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?|[a-z0-9.-]*\\$\\{\\{[ -~]*)$",
        },
        /// CPU request, such as 500m or 2.
        "cpu": {"$ref": "#/$defs/kubernetes_quantity"},
        /// Memory request and limit, such as 1Gi.
        "memory": {"$ref": "#/$defs/kubernetes_quantity"},
        /// When to pull the image. Defaults to the rule of Kubernetes.
        "pull": {"enum": ["missing", "always", "never"]},
        /// Name of the Kubernetes Secret with the registry credentials.
        "image_pull_secret": {"type": "string"},
        /// Service account of the pod.
        "service_account" | "service_account_name": {"type": "string"},
        /// Labels of the Job and its pod.
        "labels" [FreeForm]: {"type": "object", "additionalProperties": {"$ref": "#/$defs/scalar"}},
        /// Labels that the pod's node must have.
        "node_selector": {"type": "object", "additionalProperties": {"$ref": "#/$defs/scalar"}},
        /// Pod template, as in `spec.template` of a Job. The other keys apply to its first
        /// container.
        "pod" | "template": {},
    },
    later: &[],
    hints: &[
        ("env", "put `env` on the task, next to `kubernetes`"),
        ("secrets", "put `secrets` on the task, next to `kubernetes`"),
        ("kubeconfig", "credentials come from the worker; select a cluster with `context`"),
        ("backoff_limit", "Kubernetes never retries the Job; use `retry` on the task"),
        ("active_deadline_seconds", "use `timeout` on the task"),
        ("image_pull_policy", "use `pull: missing`, `pull: always` or `pull: never`"),
        ("resources", "use `cpu` and `memory`, or set `resources` in the container of `pod`"),
        ("volumes", "put `volumes` under `spec` in `pod`"),
        ("tolerations", "put `tolerations` under `spec` in `pod`"),
        ("spec", "put the pod template under `pod`"),
    ],
};

static POD: Schema = Schema {
    what: "`pod`",
    pointer: "/$defs/kubernetes/properties/pod",
    rules: shape!({}),
    keys: keys! {
        /// Labels and annotations of the pod.
        "metadata": {"type": "object"},
        /// The pod specification.
        "spec": {"type": "object"},
    },
    later: &[],
    hints: &[
        ("apiVersion", "`pod` is a pod template; remove `apiVersion` and `kind`"),
        ("kind", "`pod` is a pod template; remove `apiVersion` and `kind`"),
        ("containers", "put `containers` under `spec`"),
    ],
};

/// Reads `kubernetes`. Returns the parameters for the worker.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    _: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &KUBERNETES) else { return params };
    for key in KUBERNETES.names() {
        let Some(item) = fields.get(key) else { continue };
        let value = match key {
            "command" | "args" => words(reader, item, index),
            "run" => Some(script(reader, item, index, &fields).into()),
            "namespace" => namespace(reader, item, index).map(Json::from),
            "cpu" => quantity(reader, item, index, "500m or 2").map(Json::from),
            "memory" => quantity(reader, item, index, "512Mi or 2G").map(Json::from),
            "pull" => Some(reader.one_of(item, &PULL_POLICIES, "pull policy").into()),
            "labels" | "node_selector" => Some(templates(reader, item, index).into()),
            "pod" => pod(reader, item, index),
            _ => template(reader, item, index).map(Json::from),
        };
        params.extend(value.map(|value| (key.to_owned(), value)));
    }
    check_image(reader, item, &fields, &params);
    refuse_secrets(reader, item.node, &item.path);
    params
}

fn check_image<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
    params: &Map<String, Json>,
) {
    let help = "for example: `image: alpine:3`";
    if fields.get("pod").is_none() {
        reader.need(fields, "image", help);
    } else if let Some(pod) = params.get("pod")
        && pod["spec"]["containers"][0]["image"].is_null()
        && fields.get("image").is_none()
        && !fields.is_rejected
    {
        let message = "neither `image` nor the first container of `pod` sets an image".to_owned();
        reader.report.error_with_help(Code::Conflict, fields.place, &item.path, message, help);
    }
}

fn script<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    fields: &Fields<'n, '_>,
) -> &'n str {
    if let Some(key) = ["command", "args"].into_iter().find(|key| fields.has(key)) {
        let message = format!("`run` and `{key}` cannot be used together");
        reader.bad_value(item, Code::Conflict, message);
    }
    // The pod gets no project files, so the paths in its script name none.
    let mentions = reader.mentions.take();
    let text = reader.script(item, index);
    reader.mentions = mentions;
    text
}

/// Reads `command` or `args`.
fn words<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<Json> {
    let nodes = reader.list(item, "a list such as [sh, -c, \"echo hello\"]")?;
    let mut words = Vec::new();
    for (at, node) in nodes.iter().enumerate() {
        let item = Item { node, key: None, path: Path::Index(&item.path, at) };
        let Some(word) = template(reader, item, index) else { continue };
        if let Some(name) = variable_reference(word) {
            let message = format!("`$({name})` is passed as written, not replaced by a variable");
            let help =
                format!("use \"${name}\" in a `sh -c` script, or put the arguments in `pod`");
            let found = Diagnostic::remark(Warning::LiteralPodVariable, message).with_help(help);
            reader.report.add(found.at(node.place.span, item.path.to_string()));
        }
        words.push(word);
    }
    Some(json!(words))
}

/// Finds `$(NAME)`, which Kubernetes expands in a pod template.
fn variable_reference(word: &str) -> Option<&str> {
    let is_allowed = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    let mut names = word.split("$(").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    names.find(|name| name.starts_with(char::is_uppercase) && name.bytes().all(is_allowed))
}

fn namespace<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<&'n str> {
    let text = template(reader, item, index)?;
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=NAMESPACE_BYTES_MAX).contains(&text.len())
        && text.bytes().all(is_allowed)
        && text.trim_matches('-') == text;
    if !is_valid && !is_template(text) {
        let message = format!(
            "{text:?} is not a valid namespace; use up to {NAMESPACE_BYTES_MAX} lowercase letters, \
             digits and inner dashes"
        );
        reader.bad_value(item, Code::BadValue, message);
    }
    Some(text)
}

fn quantity<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    examples: &str,
) -> Option<&'n str> {
    let text = template(reader, item, index)?;
    let number = SUFFIXES.iter().find_map(|suffix| text.strip_suffix(suffix)).unwrap_or(text);
    let is_valid = number.starts_with(|first: char| first.is_ascii_digit() || first == '.')
        && number.parse::<f64>().is_ok();
    if !is_valid && !is_template(text) {
        let message = format!("{text:?} is not a Kubernetes quantity, such as {examples}");
        reader.bad_value(item, Code::BadValue, message);
    }
    Some(text)
}

fn pod<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<Json> {
    let fields = reader.fields(item.node, &item.path, &POD)?;
    let mut pod = json!({});
    for key in POD.names() {
        let Some(item) = fields.get(key) else { continue };
        if !matches!(item.node.value, Value::Map(_)) {
            reader.wrong_type(item, "a mapping");
            return None;
        }
        pod[key] = tree(reader, item, index);
    }
    if let Some(item) = fields.get("spec") {
        refuse_restarts(reader, item, &pod["spec"]);
    }
    (!fields.is_rejected).then_some(pod)
}

/// Reports a restart policy under which the kubelet would run the task again.
fn refuse_restarts(reader: &mut Reader<'_>, item: Item<'_, '_>, spec: &Json) {
    let containers = spec["containers"].as_array().into_iter().flatten();
    let mut policies = containers.chain([spec]).map(|part| &part["restartPolicy"]);
    if let Some(policy) = policies.find(|policy| !policy.is_null() && **policy != "Never") {
        let message =
            format!("`restartPolicy` is {policy}, but Kubernetes must not restart a task");
        let help = "remove `restartPolicy`, and use `retry` on the task";
        reader.report.error_with_help(Code::Conflict, item.node.place, &item.path, message, help);
    }
}

/// Reports secrets anywhere under `node`, because they would be stored in the Job.
fn refuse_secrets(reader: &mut Reader<'_>, node: &Node<'_>, path: &Path<'_>) {
    match &node.value {
        Value::Scalar(scalar) => {
            let Some(secret) = quorate_expression::secrets(&scalar.text).next() else { return };
            let message = format!(
                "secret `{secret}` cannot be used here: anyone who can read the Job would see it"
            );
            let help = format!("add `secrets: [{secret}]` to the task and use \"${secret}\"");
            reader.report.error_with_help(Code::BadValue, node.place, path, message, help);
        }
        Value::List(items) => {
            for (at, node) in items.iter().enumerate() {
                refuse_secrets(reader, node, &Path::Index(path, at));
            }
        }
        Value::Map(entries) => {
            for (key, node) in entries.iter() {
                refuse_secrets(reader, node, &Path::Key(path, &key.text));
            }
        }
    }
}
