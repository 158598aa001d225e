//! `SPARK` tasks.

use super::context::Context;
use super::fields::Fields;
use super::task::{Body, Converted};
use super::text::{Part, Text};
use super::{script, sql_text, tools};
use crate::output::shell_quote;
use crate::yaml::Map;

const RESOURCES: [(&str, &str); 5] = [
    ("driverCores", "spark.driver.cores"),
    ("driverMemory", "spark.driver.memory"),
    ("numExecutors", "spark.executor.instances"),
    ("executorCores", "spark.executor.cores"),
    ("executorMemory", "spark.executor.memory"),
];

const SPARK_SQL: &str = r#"exec "${SPARK_HOME:+$SPARK_HOME/bin/}$0" "$@""#;

/// The options that the `spark` task kind sets itself.
const OWN_OPTIONS: [&str; 6] =
    ["--master", "--deploy-mode", "--class", "--supervise", "--kill", "--status"];

/// The settings of a task, before their placeholders are resolved.
struct Job {
    master: String,
    is_cluster: bool,
    class: String,
    conf: Vec<(&'static str, String)>,
    /// Further options, as shell text.
    others: String,
}

impl Job {
    fn read(context: &mut Context<'_, '_>, params: &Fields, program: &str) -> Self {
        let (mode, others) = (params.word("deployMode"), params.word("others"));
        let is_local = matches!(mode.as_str(), "" | "local");
        let mut conf: Vec<_> =
            RESOURCES.iter().map(|&(field, key)| (key, params.word(field))).collect();
        conf.push(("spark.app.name", params.word("appName")));
        let queue = super::fields::text(params.first(&["yarnQueue", "queue"]));
        conf.extend(
            (!is_local && !others.contains("--queue")).then_some(("spark.yarn.queue", queue)),
        );
        let namespace = params.object("namespace").word("name");
        let mut master = params.word("master");
        if master.is_empty() && !is_local && !namespace.is_empty() {
            context.needs_work(
                "set the master to the Kubernetes API server, as in k8s://https://HOST:PORT",
            );
            master = "k8s://https://kubernetes.default.svc".to_owned();
        } else if master.is_empty() {
            master = if is_local { "local" } else { "yarn" }.to_owned();
        }
        conf.push(("spark.kubernetes.namespace", namespace));
        conf.retain(|(_, value)| !matches!(value.as_str(), "" | "0"));
        let class = (!matches!(program, "PYTHON" | "SQL")).then_some(params.word("mainClass"));
        if let Some(number) = params.word("sparkVersion").strip_prefix("SPARK") {
            context.changed(format!(
                "the task uses the worker's default Spark, not the one in SPARK_HOME{number}"
            ));
        }
        if !is_local && !others.contains("--queue") {
            tools::report_queue(context);
        }
        Self {
            master,
            is_cluster: mode == "cluster",
            class: class.unwrap_or_default(),
            conf,
            others,
        }
    }

    /// The options as shell text, one per item.
    fn options(&self) -> Vec<String> {
        let word =
            |text: &str| if text.contains('$') { tools::escaped(text) } else { shell_quote(text) };
        let mut options = vec![format!("--master {}", word(&self.master))];
        options.extend(self.is_cluster.then(|| "--deploy-mode cluster".to_owned()));
        options.extend((!self.class.is_empty()).then(|| format!("--class {}", self.class)));
        let conf = self.conf.iter().map(|(key, value)| word(&format!("{key}={value}")));
        options.extend(conf.map(|setting| format!("--conf {setting}")));
        options.extend((!self.others.is_empty()).then(|| self.others.clone()));
        options
    }
}

pub(super) fn convert(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let program = params.variant("programType", &["JAVA", "SCALA", "PYTHON", "SQL"]);
    let job = Job::read(context, params, &program);
    params.ignore(&["rawScript", "sqlExecutionType", "mainJar", "mainArgs"]);
    if program == "SQL" {
        return sql(context, params, &job);
    }
    context.needs_program("spark-submit");
    let application = tools::main_file(context, params)?;
    let arguments = params.word("mainArgs");
    let findings = context.notes.findings.len();
    if let Some(spark) = native(context, &job, &application, &arguments) {
        if job.is_cluster && context.uses_kerberos() {
            context.needs_work(
                "if YARN's web interface needs Kerberos, add a connection with `principal` and \
                 `keytab` to the task's `connections`",
            );
        }
        return Ok(Body::of("spark", spark));
    }
    context.notes.findings.truncate(findings);
    context.changed(
        "the options need a shell, so the task is a script that does not follow \
         the job after a worker is lost",
    );
    context.resources(params)?;
    let mut lines = vec!["\"${SPARK_HOME:+$SPARK_HOME/bin/}spark-submit\"".to_owned()];
    lines.extend(job.options());
    lines.push(format!("{} {arguments}", shell_quote(&application)));
    script::command(context, lines.join(" \\\n  ").trim_end())
}

/// Returns `None` if the `spark` task kind cannot express the job.
fn native(
    context: &mut Context<'_, '_>,
    job: &Job,
    application: &str,
    arguments: &str,
) -> Option<Map> {
    let arguments = context.fixed_words(arguments)?;
    let others = context.fixed_words(&job.others)?;
    let is_own = |word: &Text| {
        OWN_OPTIONS.iter().any(|option| word.template().split('=').next() == Some(option))
    };
    // Only YARN ships a local file to a driver in the cluster.
    if others.iter().any(is_own)
        || (job.is_cluster && job.master != "yarn")
        || arguments.iter().any(Text::has_secret)
    {
        return None;
    }
    let mut conf: Map =
        job.conf.iter().map(|(key, value)| (key, context.template(value))).collect();
    let (mut options, mut others) = (Vec::new(), others.into_iter().peekable());
    while let Some(word) = others.next() {
        let setting =
            others.peek().filter(|_| word.constant() == Some("--conf")).and_then(split_setting);
        if let Some((key, value)) = setting {
            conf.set(&key, value.template());
            others.next();
        } else if word.has_secret() {
            return None;
        } else {
            options.push(word.template());
        }
    }
    let mut spark = Map::new().with("application", super::text::escape(application));
    spark.set_nonempty("class", context.template(&job.class));
    spark.set_nonempty("args", arguments.iter().map(Text::template).collect::<Vec<_>>());
    spark.set("master", context.template(&job.master));
    spark.set_nonempty("deploy_mode", job.is_cluster.then_some("cluster"));
    spark.set_nonempty("conf", conf);
    spark.set_nonempty("options", options);
    let probe = Map::new().with("id", "probe").with("spark", spark.clone());
    let document = Map::new().with("tasks", vec![probe]).to_document();
    let errors = quorate_spec::parse(&document, Some("probe")).err().unwrap_or_default();
    let is_refused = |error: &quorate_spec::Diagnostic| {
        error.is_fatal() && error.code != quorate_spec::Code::UnknownReference
    };
    (!errors.iter().any(is_refused)).then_some(spark)
}

pub(super) fn split_setting(word: &Text) -> Option<(String, Text)> {
    let (Part::Literal(head), rest) = word.parts.split_first()? else { return None };
    let (key, start) = head.split_once('=')?;
    let mut value = Text::literal(start);
    value.append(Text { parts: rest.to_vec() });
    Some((key.to_owned(), value))
}

/// `spark-sql` takes a file after `-f`, so it can be the task's interpreter.
fn sql(context: &mut Context<'_, '_>, params: &Fields, job: &Job) -> Converted {
    context.needs_program("spark-sql");
    let options = context.fixed_words(&job.options().join(" "));
    let options = options.filter(|words| !words.iter().any(Text::has_secret));
    let options = options
        .ok_or("its options use shell syntax or a password; write the command as a script")?;
    let mut command = ["bash", "-c", SPARK_SQL, "spark-sql"].map(str::to_owned).to_vec();
    command.extend(options.iter().map(Text::template));
    command.push("-f".to_owned());
    let source = if params.word("sqlExecutionType") == "FILE" {
        match tools::first_resource(context, params)? {
            Ok(content) => content,
            Err(path) => format!("source {path};"),
        }
    } else {
        params.text("rawScript")
    };
    if source.trim().is_empty() {
        return Err("it has no SQL".to_owned());
    }
    let mut body = Body::of("shell", command);
    let mut text = Text::default();
    for part in sql_text::expand(context, &source).parts {
        if let Part::Secret(name) = part {
            text.push_str(&format!("${{env:{name}}}"));
            body.secrets.push(name);
        } else {
            text.push(part);
        }
    }
    body.keys.set("run", script::block(&text));
    Ok(body)
}
