//! The `spark` task kind.

use quorate_expression::is_template;
use quorate_model::workflow::SlotKind;
use serde_json::{Map, Value as Json, json};

use super::spark_rules::{self as rules, ClusterManager};
use super::{Kind, Palette, Response, Runs, template, templates};
use crate::diagnostic::Code;
use crate::document::Value;
use crate::exposure::{Destination, Exposure, Sent};
use crate::project::Mention;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, key, keys, shape};

/// Maximum number of entries in `conf`, and in each list.
const ENTRIES_MAX: usize = 1_000;

/// Maximum number of addresses in `web_url`.
const ADDRESSES_MAX: usize = 8;

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Run a Spark application with `spark-submit`.
        "spark": {"$ref": "#/$defs/spark"},
    },
    tables: &[&SPARK],
    task_keys: &["inputs", "python", "workdir", "path", "user", "limits", "artifacts"],
    runs: Runs::Job { slot, prerequisite: "spark-submit on its PATH" },
    exposure: Exposure {
        env: Sent::All,
        destinations: &[Destination::Value("/master"), Destination::Url("/web_url")],
        scripts: &[],
    },
    palette: Palette {
        label: "Spark",
        id: "spark",
        value: r#"{"application": "job.py", "master": "local[*]"}"#,
        icon: "M9 1.8L3.5 9H8l-1 5.2L12.5 7H8z",
    },
    read,
};

static SPARK: Schema = Schema {
    what: "`spark`",
    pointer: "/$defs/spark",
    rules: shape!({
        "required": ["application", "master"],
        "$defs": {
            "spark_words": {
                "anyOf": [
                    {"$ref": "#/$defs/scalar"},
                    {"type": "array", "items": {"$ref": "#/$defs/scalar"}, "maxItems": 1000},
                ],
            },
            "spark_url": {"type": "string", "pattern": "^(https?://|\\$\\{\\{)"},
        },
    }),
    keys: keys! {
        /// Jar, Python or R file, as a path or a URL.
        "application": {
            "type": "string", "pattern": "^[!-,.-~ª-ￜ][ -~ª-ￜ]*$",
            "examples": ["jobs/daily.py", "hdfs:///apps/etl.jar"],
        },
        /// Main class of a jar.
        "class" | "main_class" | "java_class": {"type": "string"},
        /// Arguments of the application.
        "args" | "application_args": {"$ref": "#/$defs/spark_words"},
        /// Master URL.
        "master": {
            "type": "string", "pattern": "^[!-~][ -~]*$",
            "not": {"pattern": "^yarn-(client|cluster)$"},
            "examples": ["local[*]", "yarn", "spark://master:7077"],
        },
        /// Where the driver runs: on the worker (client, the default) or in the cluster.
        "deploy_mode": {"enum": ["client", "cluster"]},
        /// Spark properties. Values may contain secrets.
        "conf": {
            "type": "object", "propertyNames": {"pattern": "^[!-<>-~]+$"},
            "additionalProperties": {"$ref": "#/$defs/scalar"},
        },
        /// Jars for the class paths of the driver and the executors.
        "jars": {"$ref": "#/$defs/spark_words"},
        /// Files for the working directory of each executor.
        "files": {"$ref": "#/$defs/spark_words"},
        /// Python files and archives for PYTHONPATH.
        "py_files": {"$ref": "#/$defs/spark_words"},
        /// More options of spark-submit, one word per item.
        "options": {"$ref": "#/$defs/spark_words", "examples": [["--queue", "etl"]]},
        /// Web address of the standalone master or the ResourceManager, for cluster mode. List
        /// every standby too.
        "web_url": {
            "anyOf": [
                {"$ref": "#/$defs/spark_url"},
                {"type": "array", "items": {"$ref": "#/$defs/spark_url"}, "maxItems": 8},
            ],
        },
        /// Headers for requests to `web_url`. Values may contain secrets.
        "web_headers": {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z][A-Za-z0-9-]{0,63}$"},
            "additionalProperties": {"$ref": "#/$defs/scalar"},
        },
        /// Action when the job may have been submitted but the cluster does not list it. The
        /// default, hold, waits for an operator. With submit, the job may run twice.
        "if_not_found": {"enum": ["hold", "submit"]},
    },
    later: &[],
    hints: &[
        ("env", "put `env` on the task, next to `spark`"),
        ("name", "set `spark.app.name` in `conf`"),
        ("queue", "set `spark.yarn.queue` in `conf`"),
        ("packages", "set `spark.jars.packages` in `conf`"),
        ("driver_memory", "set `spark.driver.memory` in `conf`"),
        ("executor_memory", "set `spark.executor.memory` in `conf`"),
        ("executor_cores", "set `spark.executor.cores` in `conf`"),
        ("num_executors", "set `spark.executor.instances` in `conf`"),
    ],
};

/// In client mode the driver runs on the worker. In cluster mode the task only waits.
fn slot(params: &Json) -> SlotKind {
    if params["deploy_mode"] == "cluster" { SlotKind::Remote } else { SlotKind::Local }
}

/// Reads `spark`. Returns the parameters for the worker.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    _: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &SPARK) else { return params };
    let mut put = |key: &str, value: Option<Json>| {
        params.extend(value.map(|value| (key.to_owned(), value)));
    };
    let modes = [("client", false), ("cluster", true)];
    let mode = fields.get("deploy_mode");
    let is_cluster = mode.is_some_and(|item| reader.one_of(item, &modes, "deploy mode"));
    put("deploy_mode", is_cluster.then(|| json!("cluster")));
    let (master, cluster) = master(reader, &fields, index, is_cluster).unzip();
    put("master", master.map(Json::from));
    put("application", application(reader, &fields, index, cluster.flatten()).map(Json::from));
    put("class", fields.get("class").and_then(|item| word(reader, item, index)).map(Json::from));
    for key in ["args", "jars", "files", "py_files"] {
        put(key, fields.get(key).map(|item| json!(words(reader, item, index, ENTRIES_MAX))));
    }
    put("options", fields.get("options").map(|item| options(reader, item, index)));
    put("conf", fields.get("conf").map(|item| conf(reader, item, index)));
    put("web_url", fields.get("web_url").map(|item| addresses(reader, item, index)));
    let headers = fields.get("web_headers");
    put("web_headers", headers.map(|item| templates(reader, item, index).into()));
    let choices = [("hold", false), ("submit", true)];
    let choice = fields.get("if_not_found");
    let resubmits = choice.is_some_and(|item| reader.one_of(item, &choices, "choice"));
    put("if_not_found", resubmits.then(|| json!("submit")));
    params
}

/// Reads `master`. Also returns its cluster manager, if that is known and runs the driver.
fn master<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    index: usize,
    is_cluster: bool,
) -> Option<(&'n str, Option<ClusterManager>)> {
    let help = "use local[*], yarn, spark://HOST:PORT or ${{ vars.spark_master }}; the value in \
                spark-defaults.conf does not apply, because every worker must look for the job in \
                the same place";
    let item = reader.need(fields, "master", help)?;
    let text = word(reader, item, index)?;
    if is_template(text) {
        return Some((text, None));
    }
    checked(reader, item, Code::BadValue, rules::check_master(text))?;
    if !is_cluster {
        return Some((text, None));
    }
    Some((text, checked(reader, item, Code::Conflict, rules::cluster_manager(text))))
}

fn application<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    index: usize,
    cluster: Option<ClusterManager>,
) -> Option<&'n str> {
    let item = reader.need(fields, "application", "for example: `application: jobs/daily.py`")?;
    let text = word(reader, item, index)?;
    if !is_template(text) {
        checked(reader, item, Code::BadValue, rules::check_application(text, None))?;
        checked(reader, item, Code::Conflict, rules::check_application(text, cluster))?;
    }
    if cluster == Some(ClusterManager::Standalone) && fields.get("class").is_none() {
        let message = "cluster mode on a standalone cluster needs `class`".to_owned();
        let help = "set it to the main class, by which the master lists the driver";
        reader.report.error_with_help(Code::Conflict, fields.place, &item.path, message, help);
    }
    Some(text)
}

fn checked<T>(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    code: Code,
    result: Result<T, String>,
) -> Option<T> {
    result.map_err(|message| reader.bad_value(item, code, message)).ok()
}

/// Reads a template that becomes part of a command line.
fn word<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<&'n str> {
    let text = template(reader, item, index)?;
    if let Some(name) = quorate_expression::secrets(text).next() {
        let message = format!("the secret {name} would be visible in a command line");
        let help = "pass it in `conf`, and read that property in the application";
        reader.report.error_with_help(Code::Conflict, item.node.place, &item.path, message, help);
    }
    // A project file that is missing from the workflow's `files` gets the same warning as in `run`.
    let is_file = [".py", ".jar", ".R", ".zip"].iter().any(|ending| text.ends_with(ending));
    if let Some(mentions) = reader.mentions.as_mut().filter(|_| is_file) {
        let (place, pointer) = (item.node.place, item.path.to_string());
        mentions.push(Mention { task: index, script: text, place, pointer });
    }
    Some(text)
}

fn words<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    max: usize,
) -> Vec<&'n str> {
    let mut words = Vec::new();
    reader.one_or_more(item, "a string or a list of strings", |reader, item| {
        words.extend(word(reader, item, index));
    });
    if words.len() > max {
        let (label, count) = (item.path.label(), words.len());
        let message = format!("`{label}` has {count} entries; the limit is {max}");
        reader.bad_value(item, Code::Limit, message);
    }
    words
}

fn options<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let words = words(reader, item, index, ENTRIES_MAX);
    if let Err((at, message)) = rules::read_options(&words)
        && !is_template(words[at])
    {
        let node = match &item.node.value {
            Value::List(nodes) if nodes.len() == words.len() => &nodes[at],
            Value::List(_) | Value::Map(_) | Value::Scalar(_) => item.node,
        };
        reader.bad_value(Item { node, ..item }, Code::Conflict, message);
    }
    json!(words)
}

fn conf<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let mut conf = Map::new();
    for (key, node) in reader.entries_up_to(ENTRIES_MAX, item, "a mapping of Spark properties") {
        let item = Item { node, key: Some(key), path: Path::Key(&item.path, &key.text) };
        let Some(text) = template(reader, item, index) else { continue };
        if let Err(message) = rules::check_property(&key.text, text) {
            reader.report.error(Code::Conflict, key.place, &item.path, message);
        }
        conf.insert(key.text.clone().into_owned(), json!(text));
    }
    conf.into()
}

fn addresses<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let addresses = words(reader, item, index, ADDRESSES_MAX);
    let is_url = |text: &str| text.starts_with("http://") || text.starts_with("https://");
    for text in addresses.iter().filter(|text| !is_url(text) && !is_template(text)) {
        let message = format!("{text:?} must start with http:// or https://");
        reader.bad_value(item, Code::BadValue, message);
    }
    json!(addresses)
}
