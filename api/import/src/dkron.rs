//! Converts dkron jobs. Each job becomes a workflow, and a parent job becomes a trigger.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::fields::{Fields, text};
use crate::job::{self, Job};
use crate::output::{Output, shell_quote};
use crate::report::NeedKind;
use crate::yaml::{self, Map, Yaml, literal, one_or_list};
use crate::{Options, names};

/// Fields that record past runs.
const HISTORY: [&str; 7] =
    ["id", "success_count", "error_count", "last_success", "last_error", "status", "next"];

/// dkron's default for the `timeout` of a request.
const HTTP_TIMEOUT_SECONDS: u64 = 30;

/// Converts the jobs of all files together, because a job may name a parent in another file.
pub(crate) fn convert(jobs: &[(String, Value)], options: &Options, output: &mut Output) {
    let (mut names, mut known) = (Vec::new(), HashMap::new());
    let mut parents: HashMap<String, BTreeSet<String>> = HashMap::new();
    for (_, job) in jobs {
        let original = text(&job["name"]);
        let name = output.workflows.claim(&names::workflow(&original));
        known.entry(original.clone()).or_insert_with(|| name.clone());
        names.push(name);
        for child in job["dependent_jobs"].as_array().into_iter().flatten() {
            parents.entry(text(child)).or_default().insert(original.clone());
        }
    }
    for ((source, value), name) in jobs.iter().zip(names) {
        let mut fields = Fields::of(value);
        let original = fields.text("name");
        let mut job = Job::new(output, name.clone(), source.clone());
        let mut document = Map::new().with("name", &name);
        describe(&mut job, &mut fields, &mut document);
        let parent = Some(fields.text("parent_job")).filter(|parent| !parent.is_empty());
        let is_disabled = fields.flag("disabled");
        schedule(&mut job, &mut fields, &mut document, parent.is_some(), options);
        let mut all = parents.get(&original).cloned().unwrap_or_default();
        all.extend(parent);
        if !is_disabled {
            document.set_nonempty("triggers", triggers(&mut job, &all, &known));
        } else if all.is_empty() {
            job.notes.note(None, "the job is disabled, so leave its schedule paused");
        } else {
            job.notes.note(None, "the job is disabled, so its parent job does not trigger it");
        }
        for child in fields.take("dependent_jobs").as_array().into_iter().flatten().map(text) {
            if !known.contains_key(&child) {
                job.notes.changed(None, format!("the dependent job {child:?} is not in the input"));
            }
        }
        match fields.text("concurrency").as_str() {
            "" | "allow" => document.set("concurrency", yaml::overlapping()),
            "forbid" => document.set("concurrency", Map::new().with("on_conflict", "skip")),
            other => job.notes.needs_work(None, format!("unknown concurrency {other:?}")),
        }
        let task = task(&mut job, &mut fields, &original, |job| {
            job.keep_zone(&mut document, options.timezone.as_deref());
        });
        document.set("tasks", vec![task]);
        if fields.flag("ephemeral") {
            job.notes.changed(None, "the workflow is not deleted after its first success");
        }
        for key in fields.unused(&HISTORY) {
            job.notes.changed(None, format!("`{key}` has no equivalent and was left out"));
        }
        job.finish(&original, document);
    }
}

/// Whether a JSON value is a job.
pub(crate) fn is_job(value: &Value) -> bool {
    let has = |key| value.get(key).is_some();
    value["name"].as_str().is_some_and(|name| !name.is_empty())
        && (has("executor") || has("executor_config") || has("schedule") || has("parent_job"))
}

fn describe(job: &mut Job<'_>, fields: &mut Fields<'_>, document: &mut Map) {
    document.set_nonempty("description", fields.text("displayname"));
    let mut pairs = fields.pairs("metadata");
    pairs.push(("owner".to_owned(), fields.text("owner")));
    let mut labels = BTreeMap::new();
    for (key, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        let is_private =
            crate::password::is_sensitive(&key) || !crate::password::find(&value).is_empty();
        if is_private || labels.len() == 16 || value.len() > 256 {
            job.notes.changed(None, format!("the metadata {key:?} was left out of `labels`"));
        } else {
            labels.insert(names::workflow(&key), value);
        }
    }
    document.set_nonempty("labels", labels.into_iter().collect::<Map>());
    let address = fields.text("owner_email");
    if !address.is_empty() {
        document.set("alerts", job.mail(&address));
        job.notes.changed(None, "the owner is notified of failures, not of every run");
    }
}

fn triggers(
    job: &mut Job<'_>,
    parents: &BTreeSet<String>,
    known: &HashMap<String, String>,
) -> Yaml {
    let trigger = |parent: &String| {
        let name = known.get(parent).cloned().unwrap_or_else(|| {
            let name = names::workflow(parent);
            job.notes.need(NeedKind::Workflow, &name, "a parent job");
            name
        });
        let mut trigger = Map::new();
        trigger.set_nonempty("name", (parents.len() > 1).then_some(&name));
        trigger.with("workflow", name)
    };
    one_or_list(parents.iter().map(trigger).collect())
}

fn schedule(
    job: &mut Job<'_>,
    fields: &mut Fields<'_>,
    document: &mut Map,
    has_parent: bool,
    options: &Options,
) {
    let (written, own_zone) = (fields.text("schedule"), fields.text("timezone"));
    let bounds = [("start", fields.text("starts_at")), ("end", fields.text("expires_at"))];
    let bounds = bounds.into_iter().filter(|(_, at)| !at.is_empty() && !at.starts_with("0001-"));
    let mut words: Vec<&str> = written.split_whitespace().collect();
    let prefix =
        words.first().and_then(|word| word.trim_start_matches("CRON_").strip_prefix("TZ="));
    words.drain(..usize::from(prefix.is_some()));
    if has_parent || matches!(words[..], [] | ["@manually"]) {
        if !matches!(words[..], [] | ["@manually"]) {
            job.notes.note(None, "as in dkron, a job with a parent ignores its own schedule");
        }
        if bounds.count() > 0 {
            job.notes.changed(None, "`starts_at` and `expires_at` apply only to a schedule");
        }
        return;
    }
    // dkron applies the job's zone to patterns, but not to words such as `@daily`.
    let own_zone = Some(own_zone.as_str()).filter(|zone| !zone.is_empty() && words.len() > 2);
    let zone = prefix.or(own_zone).or(options.timezone.as_deref());
    let mut schedule = match words[..] {
        ["@minutely"] => Map::new().with("cron", "* * * * *"),
        ["@hourly"] => Map::new().with("cron", "0 * * * *"),
        ["@at", time] => Map::new().with("at", time),
        ["@every", period] => {
            job.notes.note(None, "the interval counts from 1970, not from the scheduler's start");
            let seconds = go_seconds(period).map(|seconds| yaml::duration(seconds.max(1)));
            Map::new().with("every", seconds.unwrap_or_else(|| period.to_owned()))
        }
        [_, _, _, _, _, _] => pattern(&words, &fields.text("name")),
        [_] => Map::new().with("cron", words[0]),
        _ => {
            job.notes.note(None, "dkron needs six fields, so check the times of this schedule");
            let has_both_days =
                matches!(words[..], [_, _, day, _, weekday] if day != "*" && weekday != "*");
            let mut schedule = Map::new().with("cron", words.join(" "));
            schedule.set_nonempty("dialect", has_both_days.then_some("posix"));
            schedule
        }
    };
    bounds.for_each(|(key, at)| schedule.set(key, at));
    job.schedule(document, schedule, zone);
}

/// Six fields, with seconds first. `~` is a number that dkron derives from the job's name.
fn pattern(words: &[&str], name: &str) -> Map {
    const RANGES: [(u32, u32); 6] = [(0, 59), (0, 59), (0, 23), (1, 31), (1, 12), (0, 6)];
    let hash = name.chars().map(u32::from).fold(0, u32::wrapping_add);
    let values = [hash % 60, hash % 60, hash % 24, hash % 28 + 1, hash % 12 + 1, hash % 7];
    let field = |((word, (low, high)), value): ((&&str, (u32, u32)), u32)| {
        let word = word.replace('~', &value.to_string()).replace('?', "*");
        let is_any = word.split(',').any(|item| matches!(item, "*" | "*/1"));
        if is_any { "*".to_owned() } else { job::without_long_steps(&word, low, high) }
    };
    let fields: Vec<String> = words.iter().zip(RANGES).zip(values).map(field).collect();
    let mut schedule = Map::new().with("cron", fields[usize::from(fields[0] == "0")..].join(" "));
    schedule.set_nonempty("dialect", (fields[3] != "*" && fields[5] != "*").then_some("posix"));
    schedule
}

/// The whole seconds of a Go duration, such as `1h30m` or `1.5s`.
fn go_seconds(text: &str) -> Option<u64> {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut seconds) = (text, 0.0);
    while !rest.is_empty() && text != "0" {
        let (number, tail) = rest.split_at(rest.find(|c| !is_number(c))?);
        let unit;
        (unit, rest) = tail.split_at(tail.find(is_number).unwrap_or(tail.len()));
        let units =
            [("h", 3600.0), ("m", 60.0), ("s", 1.0), ("ms", 1e-3), ("us", 1e-6), ("ns", 1e-9)];
        seconds += number.parse::<f64>().ok()? * units.iter().find(|(name, _)| *name == unit)?.1;
    }
    std::time::Duration::try_from_secs_f64(seconds).ok().map(|duration| duration.as_secs())
}

/// Calls `keep_zone` if the job is a command, once its variables are known.
fn task(
    job: &mut Job<'_>,
    fields: &mut Fields<'_>,
    original: &str,
    keep_zone: impl FnOnce(&mut Job<'_>),
) -> Map {
    let id = names::task(original);
    let mut task = Map::new().with("id", &id);
    let (mut labels, mut is_on_one_node) = (Map::new(), false);
    for (key, value) in fields.pairs("tags") {
        let (value, count) = value.split_once(':').unwrap_or((&value, ""));
        is_on_one_node |= count == "1";
        labels.set(&names::workflow(&key), literal(value));
        let label = format!("--label {}={value}", names::workflow(&key));
        job.notes.need(NeedKind::Worker, &label, "for the tag of the same name");
    }
    if !is_on_one_node {
        let reason =
            "dkron ran the job on several nodes if they matched its tags; it now runs on one";
        job.notes.changed(Some(&id), reason);
    }
    task.set_nonempty("runs_on", labels);
    let retries = fields.number("retries");
    task.set_nonempty("retry", (retries > 0).then_some(retries.min(1000)));
    // dkron retries only an execution that has reported its failure.
    task.set("on_lost", "fail");
    if retries > 1000 {
        job.notes.changed(Some(&id), "the task is retried at most 1,000 times");
    }
    let mut config = Fields::of(fields.take("executor_config"));
    let converted = match fields.text("executor").as_str() {
        "shell" => shell(job, &mut config, &mut task, original, keep_zone),
        // Before executors existed, a job had `command` and `shell` itself.
        "" if fields.has("command") => shell(job, fields, &mut task, original, keep_zone),
        "http" => http(job, &mut config, &id).map(|request| task.set("http", request)),
        other => Err(format!("the executor {other:?} has no equivalent")),
    };
    match converted {
        Ok(()) => config.unused(&["debug"]).into_iter().for_each(|key| {
            job.notes.changed(Some(&id), format!("`executor_config.{key}` was left out"));
        }),
        Err(reason) => task.set("run", job.notes.unconverted(&id, reason)),
    }
    task
}

fn shell(
    job: &mut Job<'_>,
    config: &mut Fields<'_>,
    task: &mut Map,
    name: &str,
    keep_zone: impl FnOnce(&mut Job<'_>),
) -> Result<(), String> {
    let mut command = config.text("command");
    if !config.flag("shell") {
        let (words, operator) = split_words(&command).ok_or("the command has an unclosed quote")?;
        if let Some(operator) = operator {
            let reason = format!("without a shell, the command ends at `{operator}`, as in dkron");
            job.notes.note(None, reason);
        }
        command = words.iter().map(|word| quote_argument(word)).collect::<Vec<_>>().join(" ");
    }
    if command.trim().is_empty() {
        return Err("the job has no command".to_owned());
    }
    let payload = STANDARD.decode(config.text("payload").replace(['\r', '\n'], ""));
    let payload = payload.map_err(|_| "`payload` is not valid base64")?;
    match std::str::from_utf8(&payload) {
        Ok("") => {}
        Ok(text) if !text.contains('\0') => command = job::with_input(&command, text),
        Ok(_) | Err(_) => {
            command = format!("echo {} | base64 -d | (\n  {command}\n)", STANDARD.encode(payload));
        }
    }
    match config.text("timeout").as_str() {
        "" | "0" | "0s" => {}
        timeout => {
            let seconds = go_seconds(timeout).ok_or("`timeout` is not a valid duration")?;
            task.set("timeout", yaml::duration(seconds.max(1)));
        }
    }
    if let Some(limit) = Some(config.text("mem_limit")).filter(|limit| !limit.is_empty()) {
        let limit = memory(&limit).ok_or("`mem_limit` is not a valid size")?;
        task.set("limits", Map::new().with("memory", limit));
    }
    let su = config.text("su");
    let (user, group) = su.split_once(':').unwrap_or((&su, ""));
    if !user.is_empty() {
        job.user(task, user);
    }
    if !group.is_empty() {
        job.notes
            .changed(None, format!("the task has the groups of {user}, not the group {group}"));
    }
    let directory = config.text("cwd");
    if !directory.is_empty() {
        command = format!("cd {} || exit\n{command}\n", shell_quote(&directory));
    }
    if !directory.is_empty() && !directory.starts_with('/') {
        job.notes.needs_work(None, "`cwd` is relative to the folder of the dkron agent");
    }
    for (key, value) in config.text("env").split(',').filter_map(|pair| pair.split_once('=')) {
        job.variable(key, value);
    }
    job.variable("ENV_JOB_NAME", name);
    keep_zone(job);
    job.script(task, "/bin/sh", &command);
    Ok(())
}

/// Quotes only the value of `--name=value`, where the search for passwords expects the quote.
fn quote_argument(word: &str) -> String {
    match word.split_once('=').filter(|(name, _)| name.starts_with('-')) {
        Some((name, value)) => format!("{}={}", shell_quote(name), shell_quote(value)),
        None if word.starts_with("-p") && word.len() > 2 => {
            format!("-p{}", shell_quote(&word[2..]))
        }
        None => shell_quote(word),
    }
}

/// Splits a command as dkron does without a shell. Also returns the operator that ended it.
fn split_words(command: &str) -> Option<(Vec<String>, Option<char>)> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = command.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None | Some('"'), '\\') => word.get_or_insert_default().push(chars.next()?),
            (Some(open), _) if open == c => quote = None,
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, ';' | '&' | '|' | '<' | '>') => {
                let is_descriptor = |word: &String| c == '>' && word.parse::<u8>().is_ok();
                words.extend(word.filter(|word| !is_descriptor(word)));
                return Some((words, Some(c)));
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.is_none().then_some((words, None))
}

/// Converts a size such as `512MB`, whose units are powers of 1,024.
fn memory(limit: &str) -> Option<String> {
    let (number, unit) = limit.split_at(limit.find(char::is_alphabetic).unwrap_or(limit.len()));
    let unit = unit.to_ascii_uppercase();
    let units = ["", "K", "M", "G", "T"];
    let power = units
        .iter()
        .position(|name| *name == unit.trim_end_matches("YTES").trim_end_matches('B'))?;
    let mebibytes =
        number.trim().parse::<f64>().ok()? * 1024_f64.powi(i32::try_from(power).ok()? - 2);
    (mebibytes > 0.0 && mebibytes < 1e9).then(|| format!("{}Mi", mebibytes.ceil()))
}

fn http(job: &mut Job<'_>, config: &mut Fields<'_>, id: &str) -> Result<Map, String> {
    let (method, url) = (config.text("method").to_ascii_uppercase(), config.text("url"));
    if !["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"].contains(&method.as_str()) {
        return Err(format!("the HTTP method {method:?} is not supported"));
    }
    if !["http://", "https://"].iter().any(|scheme| url.to_ascii_lowercase().starts_with(scheme)) {
        return Err("`url` does not start with http:// or https://".to_owned());
    }
    let mut request = Map::new();
    request.set_nonempty("method", (method != "GET").then_some(&method));
    request.set("url", job.template("url", &url));
    let headers = match config.take("headers") {
        Value::String(json) if !json.is_empty() => serde_json::from_str(json).ok(),
        Value::Array(lines) => Some(lines.iter().map(text).collect()),
        Value::Object(_) => None,
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Some(Vec::new()),
    };
    let headers: Vec<String> = headers.ok_or("`headers` is not a JSON list of strings")?;
    let headers = headers.iter().filter_map(|line| line.split_once(':'));
    let headers =
        headers.map(|(name, value)| (name.trim(), job.template(name.trim(), value.trim())));
    request.set_nonempty("headers", headers.collect::<Map>());
    request.set_nonempty("body", job.template("body", &config.text("body")));
    request.set_nonempty("expect", expectation(job, config, id)?);
    match config.text("timeout").parse().unwrap_or(HTTP_TIMEOUT_SECONDS) {
        0 => job.notes.changed(Some(id), "the request had no timeout, and now has one hour"),
        seconds => request.set("timeout", yaml::duration(seconds)),
    }
    // Go's client follows the statuses 301, 302 and 303 with a GET.
    request.set_nonempty("redirect_to_get", (!matches!(&*method, "GET" | "HEAD")).then_some(true));
    let mut tls = Map::new();
    for (key, old) in
        [("ca", "tlsRootCAsFile"), ("cert", "tlsCertificateFile"), ("key", "tlsCertificateKeyFile")]
    {
        let path = config.text(old);
        if !path.is_empty() {
            job.notes.need(NeedKind::File, &path, "on the workers, for TLS");
            tls.set(key, path);
        }
    }
    tls.set_nonempty("verify", config.flag("tlsNoVerifyPeer").then_some(false));
    request.set_nonempty("tls", tls);
    Ok(request)
}

fn expectation(job: &mut Job<'_>, config: &mut Fields<'_>, id: &str) -> Result<Map, String> {
    let (codes, body) = (config.text("expectCode"), config.text("expectBody"));
    let codes = codes.split(',').map(str::trim).filter(|code| !code.is_empty());
    let codes = codes.map(|code| code.parse().ok().filter(|code| (100..600).contains(code)));
    let codes: Vec<u16> =
        codes.collect::<Option<_>>().ok_or("`expectCode` is not a list of statuses")?;
    if codes.is_empty() {
        job.notes.changed(Some(id), "dkron accepted any status; now it must be from 200 to 299");
    }
    let mut expect = Map::new();
    expect.set_nonempty("status", one_or_list(codes));
    if body.contains(|c: char| c.is_control() || r"\.+*?()|[]{}^$".contains(c)) {
        let reason = "`expectBody` is a regular expression and is not checked; write it as \
            `expect.condition`";
        job.notes.needs_work(Some(id), reason);
    } else if !body.is_empty() {
        expect.set("condition", format!("{} in response.text", Value::from(body)));
    }
    Ok(expect)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_go_durations_and_sizes() {
        let seconds = ["1h30m", "1.5m", "2500ms", "10", "1d"].map(go_seconds);
        assert_eq!(seconds, [Some(5400), Some(90), Some(2), None, None]);
        let sizes =
            ["512MB", "1.5 g", "1048577", "lots"].map(|size| memory(size).unwrap_or_default());
        assert_eq!(sizes, ["512Mi", "1536Mi", "2Mi", ""]);
    }

    #[test]
    fn a_command_without_a_shell_ends_at_an_operator() {
        let (words, operator) = split_words(r#"echo "a b" '' $HOME\ x 2>/dev/null"#).unwrap();
        assert_eq!(words, ["echo", "a b", "", "$HOME x"]);
        assert_eq!(operator, Some('>'));
        assert_eq!(split_words("echo 'a"), None);
    }
}
