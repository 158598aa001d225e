//! `FLINK`, `MR`, `HIVECLI` and `SEATUNNEL` tasks, which use shipped templates.

use super::context::Context;
use super::fields::{self, Fields};
use super::script::block;
use super::shape::DOUBLE_QUOTED;
use super::sql_text;
use super::task::{Body, Converted};
use super::text::{Text, escape};
use crate::report::NeedKind;
use crate::yaml::Map;

const PROGRAM_TYPES: [&str; 4] = ["JAVA", "SCALA", "PYTHON", "SQL"];

/// Ships the program of a task, and returns its path.
pub(super) fn main_file(context: &mut Context<'_, '_>, params: &Fields) -> Result<String, String> {
    let jar = params.object("mainJar");
    let all = params.objects("resourceList");
    context.find_resource(&jar, &all).ok_or("it names no program file")?;
    context.resource(&jar, &all)
}

/// The text of the task's first resource, in which DolphinScheduler replaces placeholders too. The
/// inner error is the path of a resource that is not in the input.
pub(super) fn first_resource(
    context: &mut Context<'_, '_>,
    params: &Fields,
) -> Result<Result<String, String>, String> {
    let all = params.objects("resourceList");
    let found = all.first().and_then(|first| context.find_resource(first, &all));
    let (path, content) = found.ok_or("it names no file")?;
    let Some(text) = content.and_then(|content| str::from_utf8(content).ok()) else {
        context.changed(format!("parameters in {path} are not replaced"));
        return Ok(Err(path));
    };
    context.scope.shipped_resources = 1;
    Ok(Ok(text.to_owned()))
}

/// Sets the input `key` of a template, or `file` if the text is long.
pub(super) fn set_text(
    context: &mut Context<'_, '_>,
    inputs: &mut Map,
    (key, extension): (&str, &str),
    text: &Text,
) {
    match context.script_file(text, extension) {
        Some(path) => inputs.set("file", path),
        None => inputs.set(key, block(text)),
    }
}

/// Protects the spaces and quotes of a job's name in a command line.
pub(super) fn escaped(name: &str) -> String {
    name.replace(' ', "\\ ").replace('"', "\\\"").replace('\'', "\\'")
}

/// Up to 3.1, a job on YARN runs in the queue of the user or the tenant, which no definition has.
pub(super) fn report_queue(context: &mut Context<'_, '_>) {
    if !context.workflow.since(3, 2, 0) {
        context.changed("the job does not get the YARN queue of its tenant; set the queue");
    }
}

/// Copies the fields that have a value to the inputs of a template.
fn copy(context: &mut Context<'_, '_>, params: &Fields, inputs: &mut Map, keys: &[(&str, &str)]) {
    for (field, input) in keys {
        let value = params.word(field);
        match value.parse::<u32>() {
            Ok(0) => {}
            Ok(number) if matches!(*input, "parallelism" | "slots") => inputs.set(input, number),
            _ => inputs.set_nonempty(input, context.template(&value)),
        }
    }
}

pub(super) fn flink(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let program = params.variant("programType", &PROGRAM_TYPES);
    let mode = params.word("deployMode").to_lowercase();
    let is_yarn = !matches!(mode.as_str(), "local" | "standalone");
    // The form has these for every mode and program type.
    params.ignore(&[
        "flinkVersion",
        "taskManager",
        "slot",
        "jobManagerMemory",
        "taskManagerMemory",
    ]);
    params.ignore(&["appName", "yarnQueue", "queue", "rawScript", "initScript"]);
    params.ignore(&["mainJar", "mainClass", "mainArgs"]);
    context.report_unreplaced("the options", &params.text("others"));
    if is_yarn {
        report_queue(context);
    }
    if program == "SQL" {
        return flink_sql(context, params, &mode, is_yarn);
    }
    context.needs_program("flink");
    let mut inputs = Map::new();
    if !is_yarn {
        context.notes.need(
            NeedKind::Variable,
            "flink_url",
            "the REST address of the Flink cluster",
        );
        inputs.set("url", "${{ vars.flink_url }}");
    } else if mode != "application" {
        context.changed(
            "the job runs in YARN application mode, so its main method runs in the cluster",
        );
    }
    inputs.set(
        if program == "PYTHON" { "python" } else { "jar" },
        escape(&main_file(context, params)?),
    );
    if program != "PYTHON" {
        copy(context, params, &mut inputs, &[("mainClass", "class")]);
    }
    copy(context, params, &mut inputs, &[("parallelism", "parallelism")]);
    if is_yarn {
        let memory = [
            ("jobManagerMemory", "jobmanager_memory"),
            ("taskManagerMemory", "taskmanager_memory"),
        ];
        copy(context, params, &mut inputs, &[("slot", "slots"), ("appName", "name")]);
        copy(context, params, &mut inputs, &memory);
        copy(context, params, &mut inputs, &[("queue", "queue"), ("yarnQueue", "queue")]);
    }
    inputs.set_nonempty("options", context.words(&params.text("others"))?);
    inputs.set_nonempty("args", context.words(&params.text("mainArgs"))?);
    Ok(Body::uses(if is_yarn { "flink-yarn" } else { "flink" }, inputs))
}

fn flink_sql(
    context: &mut Context<'_, '_>,
    params: &Fields,
    mode: &str,
    is_yarn: bool,
) -> Converted {
    const ON_YARN: [(&str, &str); 5] = [
        ("slot", "taskmanager.numberOfTaskSlots"),
        ("appName", "yarn.application.name"),
        ("jobManagerMemory", "jobmanager.memory.process.size"),
        ("taskManagerMemory", "taskmanager.memory.process.size"),
        ("yarnQueue", "yarn.application.queue"),
    ];
    let sql = params.text("rawScript");
    if sql.trim().is_empty() {
        return Err("it has no SQL".to_owned());
    }
    context.needs_program("sql-client.sh");
    context.report_unreplaced("Flink SQL", &format!("{} {sql}", params.text("initScript")));
    if sql.to_lowercase().contains("insert") {
        context.changed("the task waits for each INSERT; DolphinScheduler only submits it");
    }
    let mut conf = Map::new();
    if is_yarn {
        conf.set("execution.target", "yarn-per-job");
        copy(context, params, &mut conf, &ON_YARN);
    } else if mode == "local" {
        conf.set("execution.target", "local");
    }
    copy(context, params, &mut conf, &[("parallelism", "parallelism.default")]);
    let mut inputs = Map::new();
    inputs.set_nonempty("conf", conf);
    inputs.set_nonempty("args", context.words(&params.text("others"))?);
    inputs.set_nonempty("init", block(&sql_text::expand(context, &params.text("initScript"))));
    let sql = sql_text::expand(context, &sql);
    set_text(context, &mut inputs, ("sql", "flink.sql"), &sql);
    Ok(Body::uses("flink-sql", inputs))
}

pub(super) fn map_reduce(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    context.needs_program("hadoop");
    let mut inputs = Map::new().with("jar", escape(&main_file(context, params)?));
    params.ignore(&["mainClass"]);
    if params.variant("programType", &PROGRAM_TYPES) != "PYTHON" {
        copy(context, params, &mut inputs, &[("mainClass", "class")]);
    }
    // A program without `ToolRunner` sees these options, so they keep DolphinScheduler's form.
    let (name, others) = (params.text("appName"), params.text("others"));
    let queue = fields::text(params.first(&["yarnQueue", "queue"]));
    let mut line = Vec::new();
    line.extend((!name.is_empty()).then(|| format!("-Dmapreduce.job.name={}", escaped(&name))));
    if !others.contains("mapreduce.job.queuename") {
        line.extend((!queue.is_empty()).then(|| format!("-Dmapreduce.job.queuename={queue}")));
        report_queue(context);
    }
    line.extend([others, params.text("mainArgs")]);
    inputs.set_nonempty("args", context.words(&line.join(" "))?);
    Ok(Body::uses("hadoop-jar", inputs))
}

pub(super) fn hive(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let script = params.text("hiveSqlScript");
    let is_file = params.word("hiveCliTaskExecutionType") == "FILE";
    let mut inputs = Map::new();
    inputs.set_nonempty("args", context.words(&params.text("hiveCliOptions"))?);
    let is_from_32 = context.workflow.since(3, 2, 0);
    if is_from_32 {
        context.report_unreplaced("the options", &params.text("hiveCliOptions"));
    }
    match if is_file { first_resource(context, params)? } else { Ok(script) } {
        Ok(sql) if sql.trim().is_empty() => return Err("it has no SQL".to_owned()),
        Ok(sql) => {
            if is_file && !is_from_32 {
                context.report_unreplaced("the file", &sql);
            }
            let sql = sql_text::expand(context, &sql);
            if !is_file && !is_from_32 && context.shape(&sql).has(DOUBLE_QUOTED) {
                context.needs_work(
                    "up to 3.1, a shell read this SQL in double quotes; check each backslash, \
                     double quote, backquote and `$`",
                );
            }
            set_text(context, &mut inputs, ("sql", "hql"), &sql);
        }
        Err(path) => inputs.set("file", escape(&path)),
    }
    context.needs_program("beeline");
    context
        .changed("the task runs beeline, not the Hive CLI; set `url` unless beeline has a default");
    Ok(Body::uses("hive", inputs))
}

pub(super) fn seatunnel(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let script = match (params.word("startupScript"), params.variant("engine", &[]).as_str()) {
        (script, _) if !script.is_empty() => script,
        (_, "FLINK") => "start-seatunnel-flink.sh".to_owned(),
        (_, "SPARK") => "start-seatunnel-spark.sh".to_owned(),
        _ => "seatunnel.sh".to_owned(),
    };
    context.needs_program(&script);
    let mut inputs = Map::new();
    inputs.set_nonempty("script", (script != "seatunnel.sh").then(|| escape(&script)));
    let (mode, run_mode) = (params.word("deployMode"), params.variant("runMode", &[]));
    let (master, url) = (params.word("master").to_lowercase(), params.word("masterUrl"));
    if script.contains("spark") {
        let master = match master.as_str() {
            _ if mode == "local" => "local".to_owned(),
            "spark" | "mesos" => format!("{master}://{url}"),
            _ => master,
        };
        inputs.set_nonempty("master", context.template(&master));
        inputs.set_nonempty("deploy_mode", if mode == "local" { "client" } else { &mode });
    } else if !script.contains("flink") {
        inputs.set_nonempty("deploy_mode", mode);
    } else if run_mode != "NONE" {
        inputs.set_nonempty("deploy_mode", run_mode.to_lowercase().replace('_', "-"));
    }
    let others = params.word("others");
    // DolphinScheduler passes no options to the launcher for Spark.
    if !others.is_empty() && !script.contains("spark") {
        context.report_unreplaced("the options", &others);
        inputs.set_nonempty("args", context.words(&others)?);
        inputs.set("interpret", true);
    }
    let inline = fields::text(params.get("rawScript"));
    let is_inline = params.flag("useCustom") || params.list("resourceList").is_empty();
    match if is_inline { Ok(inline) } else { first_resource(context, params)? } {
        Ok(config) if config.trim().is_empty() => return Err("it has no configuration".to_owned()),
        Ok(config) => {
            if !is_inline {
                context.report_unreplaced("the file", &config);
            }
            let is_read = |name: &str| config.contains(&format!("${{{name}:"));
            inputs.set_nonempty("variables", seatunnel_variables(context, is_read));
            let config = context.expand(&config.replace("\r\n", "\n"));
            set_text(context, &mut inputs, ("config", "conf"), &config);
        }
        Err(path) => {
            inputs.set_nonempty("variables", seatunnel_variables(context, |_| true));
            inputs.set("file", escape(&path));
        }
    }
    Ok(Body::uses("seatunnel", inputs))
}

/// From 3.3, SeaTunnel also receives the global and local parameters, for `${name:default}`.
fn seatunnel_variables(context: &mut Context<'_, '_>, is_read: impl Fn(&str) -> bool) -> Map {
    let declared = context.workflow.params.iter().chain(&context.scope.locals);
    let mut names: Vec<String> = declared.map(|param| param.name.clone()).collect();
    names.retain(|name| context.workflow.since(3, 3, 0) && is_read(name));
    names.iter().filter_map(|name| Some((name, context.resolve(name)?.text.template()))).collect()
}
