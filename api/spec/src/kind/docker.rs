//! The `docker` task kind.

use quorate_expression::is_template;
use quorate_model::workflow::SlotKind;
use serde_json::{Map, Value as Json, json};

use super::{Kind, Palette, Response, Runs};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::exposure::{Destination, Exposure, Sent};
use crate::section::{Item, Reader};
use crate::table::{Schema, key, keys, shape};
use crate::template::Role;
use crate::warning::Warning;

/// Maximum number of mounts.
const MOUNTS_MAX: usize = 64;

const PULL_POLICIES: [(&str, &str); 3] =
    [("missing", "missing"), ("always", "always"), ("never", "never")];

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Run a container with Docker or Podman.
        "docker": {"$ref": "#/$defs/docker"},
    },
    tables: &[&DOCKER],
    task_keys: &["inputs", "capture", "limits", "artifacts", "on_master_loss", "disconnect_grace"],
    runs: Runs::Job {
        slot: |_| SlotKind::Local,
        prerequisite: "a working docker or podman command",
    },
    exposure: Exposure {
        env: Sent::All,
        destinations: &[Destination::Value("/image")],
        scripts: &["/run"],
    },
    palette: Palette {
        label: "Docker",
        id: "container",
        value: r#"{"image": "alpine:3", "run": "echo hello"}"#,
        icon: "M8 1.8l5.5 3v6.4L8 14.2l-5.5-3V4.8zM2.5 4.8L8 8l5.5-3.2M8 8v6",
    },
    read,
};

static DOCKER: Schema = Schema {
    what: "`docker`",
    pointer: "/$defs/docker",
    rules: shape!({"required": ["image"]}),
    keys: keys! {
        /// Container image.
        "image": {"$ref": "#/$defs/short", "examples": ["alpine:3"]},
        /// When to pull the image.
        "pull": {"enum": ["missing", "always", "never"], "default": "missing"},
        /// Program and arguments that replace the image's entrypoint. `[]` removes it.
        "entrypoint": {
            "anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}],
        },
        /// Arguments that replace the image's command. A string is one argument.
        "command" | "args": {
            "anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}],
            "examples": [["publish", "${{ params.day }}"]],
        },
        /// Shell script to run in the image, instead of `entrypoint` and `command`.
        "run": {"type": "string", "pattern": "\\S"},
        /// Working directory in the container. The default is the task's directory, or the image's
        /// own if the image's command runs unchanged.
        "workdir" | "working_dir": {"type": "string", "examples": ["/app"]},
        /// Host paths to mount, as `HOST_PATH:CONTAINER_PATH[:ro]`. The worker must allow each
        /// path.
        "mounts" | "volumes": {
            "type": "array",
            "items": {
                "anyOf": [
                    {"type": "string", "pattern": "^/[ -9;-~]*:/[ -9;-~]*(:r[ow])?$"},
                    {
                        "type": "string",
                        "pattern": "^[A-Za-z0-9_./:-]*\\$\\{\\{ *[a-z]+\\.[A-Za-z][A-Za-z0-9_.]* *\\}\\}[A-Za-z0-9_./:-]*$",
                    },
                ],
            },
            "maxItems": 64, "examples": [["/srv/data:/data:ro"]],
        },
        /// User in the container, as `USER` or `USER:GROUP`. The default is the image's user.
        "user": {"type": ["string", "integer"], "examples": ["1000:1000"]},
        /// Network to join. `host` needs the worker's permission.
        "network": {"type": "string", "examples": ["none"]},
        /// Run a privileged container. This needs the worker's permission.
        "privileged": {"type": "boolean", "default": false},
    },
    later: &[],
    hints: &[
        ("env", "put `env` on the task, next to `docker`"),
        ("environment", "put `env` on the task, next to `docker`"),
        ("limits", "put `limits` on the task, next to `docker`"),
        ("memory", "put `limits: {memory: 1Gi}` on the task, next to `docker`"),
        ("cpus", "put `limits: {cpu: 2}` on the task, next to `docker`"),
    ],
};

/// Reads `docker`. Returns the parameters for the worker, which checks the rendered values.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    _: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &DOCKER) else { return params };
    let mut put = |key: &str, value: Option<Json>| {
        params.extend(value.map(|value| (key.to_owned(), value)));
    };
    let image = reader.need(&fields, "image", "for example: `image: alpine:3`");
    put("image", image.and_then(|item| argument(reader, item, Role::Shell(index))).map(Json::from));
    for key in ["workdir", "user", "network"] {
        let text = fields.get(key).and_then(|item| argument(reader, item, Role::Shell(index)));
        put(key, text.map(Json::from));
    }
    for key in ["entrypoint", "command"] {
        let Some(item) = fields.get(key) else { continue };
        put(key, Some(words(reader, item, index)));
        if fields.has("run") {
            let message = format!("`run` and `{key}` cannot be used together");
            reader.bad_value(item, Code::Conflict, message);
        }
    }
    put("run", fields.get("run").map(|item| reader.script(item, index).into()));
    put("strict", fields.get("run").map(|_| true.into()));
    put("mounts", fields.get("mounts").map(|item| mounts(reader, item, index)));
    put("privileged", fields.get("privileged").map(|item| reader.flag(item).into()));
    let pull = fields.get("pull").map(|item| reader.one_of(item, &PULL_POLICIES, "pull policy"));
    put("pull", pull.map(Json::from));
    params
}

/// Reads a template whose value appears on a command line.
pub(super) fn argument<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    role: Role,
) -> Option<&'n str> {
    let text = reader.text(item)?;
    reader.template(item, text, role);
    Some(text)
}

/// Reads a list of arguments. The script of `sh -c` is checked for injection, as `run` is.
fn words<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let mut words: Vec<&str> = Vec::new();
    reader.one_or_more(item, "a string or a list of arguments", |reader, item| {
        let is_script = matches!(
            words[..],
            [shell, .., flag]
                if shell.ends_with("sh") && flag.starts_with('-') && flag.ends_with('c')
        );
        let role = if is_script { Role::Script(index) } else { Role::Shell(index) };
        words.extend(argument(reader, item, role));
    });
    if let (Value::Scalar(_), [word]) = (&item.node.value, &words[..])
        && word.split("${{").next().is_some_and(|start| start.contains(' '))
    {
        let message =
            format!("`{}` is one argument, and is not split at spaces", item.path.label());
        let help = "write a list such as `[python, load.py]`, or use `run` for a shell script";
        let found = Diagnostic::remark(Warning::UnsplitCommand, message).with_help(help);
        reader.report.add(found.at(item.node.place.span, item.path.to_string()));
    }
    json!(words)
}

fn mounts<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let mut mounts = Vec::new();
    reader.one_or_more(item, "a list such as [/srv/data:/data:ro]", |reader, item| {
        let Some(text) = argument(reader, item, Role::Shell(index)) else { return };
        let parts: Vec<&str> = text.split(':').collect();
        let is_valid = matches!(
            parts[..],
            [source, target] | [source, target, "ro" | "rw"]
                if source.starts_with('/') && target.starts_with('/')
        );
        if !is_valid && !is_template(text) {
            let message = format!("{text:?} is not a valid mount");
            let help = "use HOST_PATH:CONTAINER_PATH with absolute paths, and add `:ro` for \
                        read-only; project files need no mount";
            let place = item.node.place;
            reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        }
        mounts.push(text);
    });
    if mounts.len() > MOUNTS_MAX {
        let message = format!("too many mounts ({}); the limit is {MOUNTS_MAX}", mounts.len());
        reader.bad_value(item, Code::Limit, message);
    }
    json!(mounts)
}

#[cfg(test)]
mod tests {
    use quorate_model::format::Since;

    use crate::{ahead_of_workers, parse};

    #[test]
    fn only_a_task_from_an_earlier_release_cannot_run() {
        let text = "tasks: [{id: a, docker: {image: a}}, {id: b, run: b}]";
        let mut definition = parse(text, Some("old")).unwrap().definition;
        assert_eq!(ahead_of_workers(&definition).count(), 0);
        definition.tasks[0].demand.job = Since(None);
        assert_eq!(ahead_of_workers(&definition).count(), 1);
    }
}
