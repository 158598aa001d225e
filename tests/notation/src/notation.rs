//! A one-line notation for workflows: `a b<-a c<-a d<-b,c:all_done:retry=2:delay=100`.
//!
//! A task is its id, then its upstream tasks after `<-`, then colon-separated options. Times are in
//! milliseconds.
//!
//! - A trigger rule, `noop`, `disabled` or `continue`.
//! - `retry= delay= backoff= max= jitter=`: the retry policy. `try=exit75,timeout`: its causes.
//! - `timeout=`, `lost=` and `masterless=`: the timeout, `on_lost` and `on_master_loss`.
//! - `requires=a,b` (`all_success`), `skips=`, `teardown=` and `active=`: the optional rules.
//!   `result` adds the task to `result_from`. `early` and `run_active=` apply to the workflow.
//! - `grace=`: the `disconnect_grace`. `plain`: today's defaults for a task without `retry`.
//! - `kind=`: another task kind than `run`.
//! - `wait=`: the start delay. `late=`: the deadline. `offer=`: the dispatch timeout.
//! - `on=`: a required worker label. `cpu=` in millicores, `memory=` in bytes, `pool=reports/2`
//!   and `priority=`.
//! - `job=KIND`: a remote job that takes a remote slot. `job=KIND/local` takes an ordinary one.
//! - `in=`: an environment. `value=`: the task's own `VALUE` variable.
//! - `hook=`: a hook kind. `when=`: a condition. `judges=`: the upstream tasks that it inspects.
//! - `ask=QUESTION` or `ask=QUESTION/TIMEOUT/approve`: an approval with an input `n`, default 3.
//! - `switch=x>a,b;y>c;>d`: runs `a` and `b` if `x` holds, `c` if `y` holds, and otherwise `d`.
//! - `call=NAME`: a sub-workflow. `call=NAME/2` selects version 2, `call=NAME/detached` does not
//!   wait, and `give=n=5` passes a parameter.
//! - `each=3`: runs for the items 0, 1 and 2. `each=TEXT` evaluates a template for the items,
//!   `each=3/2` runs two at a time, and `each=3/2/fast` stops at the first failure.
//! - `await=TERMS/TIMEOUT`: a wait. A term is a duration (`50`), a time of day (`@06;00`), a run
//!   (`NAME`), one of its tasks (`NAME.TASK`), a run in a window (`NAME~yesterday`), or a file
//!   sensor (`?NAME`), which also needs `poll`. Join terms with `&` or `|`; `&` binds tighter. The
//!   timeout is optional and may be followed by `/skip`, `/patient`, `/failed` or `/ended`.
//!   `NAME~all_of_yesterday` requires every scheduled time in the window.
//! - `poll=1000/3000`: polls every second for up to three seconds. `/skip` may follow.
//! - `keep`: the task has artifacts. `take=a,b`: its inputs. `glob=` and `to=` apply to the last.
//! - `outlets=a,b`: the assets that the task updates.
//! - `workdir=`, and `pip=` for a requirements file.
//!
//! `wide=300/10` is a workflow of 300 tasks, each of which needs the ten before it.

use std::collections::BTreeMap;

use quorate_model::format::Since;
use quorate_model::workflow::{
    Action, Approval, Arm, Call, Definition, Dependency, EventSource, ExpectedResult, ForEach,
    Input, JobKind, Node, OnLost, OnTimeout, OnWaitTimeout, Param, ParamKind, Poll, PoolShare,
    Prerequisite, RetryCause, Rules, SlotKind, Switch, TaskDefinition, Term, TriggerDefinition,
    Wait,
};
use quorate_model::{DurationMs, Json, Name};
use serde_json::json;

/// Parses a workflow.
pub fn workflow(line: &str) -> Result<Definition, String> {
    if let Some((count, edges)) = line.strip_prefix("wide=").and_then(|rest| rest.split_once('/')) {
        let number = |text: &str| text.parse::<u32>().map_err(|error| format!("{line}: {error}"));
        return Ok(wide(number(count)?, number(edges)?));
    }
    let mut tasks: Vec<TaskDefinition> = Vec::new();
    let (mut definition, mut per_run) = (Definition::default(), None);
    for (at, item) in (0..).zip(line.split_whitespace()) {
        let mut options = item.split(':');
        let head = options.next().unwrap_or_default();
        let (id, needs) = head.split_once("<-").unwrap_or((head, ""));
        let mut task = task(id, positions(line, needs)?)?;
        for option in options {
            match option.split_once('=').unwrap_or((option, "")) {
                ("result", _) => definition.result_from.0.push(at),
                ("plain", _) => {
                    (task.on_lost, task.conduct.0.holds_by_default.0) = (OnLost::Hold, true);
                    definition.has_safe_defaults.0 = true;
                }
                ("kind", kind) => {
                    task.action = Action::Work { kind: name(kind), params: Json::new(&json!({})) }
                }
                ("early", _) => definition.decides_early.0 = true,
                ("run_active", limit) => per_run = limit.parse().ok(),
                ("active", limit) => task.active_limits.0.per_task = limit.parse().ok(),
                ("outlets", names) => task.outlets.0 = names.split(',').map(Into::into).collect(),
                ("skips", ids) => {
                    task.rules.0.get_or_insert_default().may_skip = positions(line, ids)?
                }
                ("teardown", ids) => {
                    task.rules.0.get_or_insert_default().teardown_of = positions(line, ids)?
                }
                ("requires", ids) => {
                    let required =
                        Prerequisite { tasks: positions(line, ids)?, rule: Default::default() };
                    task.rules.0.get_or_insert_default().requires.push(required);
                }
                _ => set(line, &mut task, option)?,
            }
        }
        tasks.push(task);
    }
    tasks.iter_mut().for_each(|task| task.active_limits.0.per_run = per_run);
    definition.tasks = tasks;
    definition.link_rules();
    Ok(definition)
}

/// `count` tasks, each of which needs up to `edges` of those before it.
pub fn wide(count: u32, edges: u32) -> Definition {
    let task = |position: u32| {
        let needs = (position.saturating_sub(edges)..position).collect();
        task(&format!("t{position}"), needs).expect("a name")
    };
    of_tasks((0..count).map(task).collect())
}

/// A workflow of these tasks and nothing else.
pub fn of_tasks(tasks: Vec<TaskDefinition>) -> Definition {
    Definition { tasks, ..Definition::default() }
}

/// Creates a task with default options.
pub fn task(id: &str, needs: Vec<u32>) -> Result<TaskDefinition, String> {
    let id = id.parse().map_err(|error| format!("{error}"))?;
    Ok(TaskDefinition { needs, ..TaskDefinition::new(id, script("true")) })
}

/// Runs a script.
pub fn script(text: &str) -> Action {
    Action::Work { kind: name("run"), params: Json::new(&json!({"script": text})) }
}

/// `sales^etl` is the full name `sales::etl`, because a colon separates the options of a task.
pub fn name(text: &str) -> Name {
    Name::parse_full(&text.replace('^', "::")).expect("the name is valid")
}

/// Returns the sorted positions of the ids in `needs`. `@7` means position 7, whether or not it
/// exists, and disables sorting.
fn positions(line: &str, needs: &str) -> Result<Vec<u32>, String> {
    let ids: Vec<&str> =
        line.split_whitespace().filter_map(|item| item.split(['<', ':']).next()).collect();
    let wanted = needs.split(',').filter(|need| !need.is_empty());
    let position = |need: &str| match need.strip_prefix('@') {
        Some(raw) => raw.parse().map_err(|_| format!("no position {raw}")),
        None => match ids.iter().position(|id| *id == need) {
            Some(at) => u32::try_from(at).map_err(|error| error.to_string()),
            None => Err(format!("no task {need}")),
        },
    };
    let mut positions: Vec<u32> = wanted.map(position).collect::<Result<_, _>>()?;
    if !needs.contains('@') {
        positions.sort_unstable();
    }
    Ok(positions)
}

fn set(line: &str, task: &mut TaskDefinition, option: &str) -> Result<(), String> {
    let Some((key, value)) = option.split_once('=') else {
        match option {
            "noop" => task.action = Action::Noop,
            "keep" => task.artifacts = vec!["out".to_owned()],
            "disabled" => task.disabled = true,
            "continue" => task.continue_on_failure = true,
            rule => {
                task.trigger_rule =
                    serde_json::from_value(json!(rule)).map_err(|e| e.to_string())?;
            }
        }
        return Ok(());
    };
    let number = || value.parse::<u64>().map_err(|error| format!("{key}: {error}"));
    let small = || u32::try_from(number()?).map_err(|error| format!("{key}: {error}"));
    match key {
        "retry" => task.retry.limit = small()?,
        "delay" => task.retry.delay = DurationMs(number()?),
        "backoff" => task.retry.backoff_permille = small()?,
        "max" => task.retry.max_delay = DurationMs(number()?),
        "jitter" => task.retry.jitter_permille = small()?,
        "try" => task.retry.on = causes(value)?,
        "wait" => task.delay = DurationMs(number()?),
        "timeout" => task.timeout = Some(DurationMs(number()?)),
        "lost" => task.on_lost = serde_json::from_value(json!(value)).map_err(|e| e.to_string())?,
        "journal" => task.conduct.0.has_journal = value == "true",
        "grace" => task.disconnect_grace.0 = Some(DurationMs(number()?)),
        "masterless" => {
            task.on_master_loss =
                serde_json::from_value(json!(value)).map_err(|e| e.to_string())?;
        }
        "when" => task.when = Some(value.to_owned()),
        "when_bytes" => {
            let bytes = value.parse().map_err(|error| format!("{option}: {error}"))?;
            task.when = Some("x".repeat(bytes));
        }
        "judges" => task.judges = positions(line, value)?,
        "switch" => task.action = Action::Switch(switch(line, value)?),
        "ask" => task.action = Action::Approval(approval(value)?),
        "await" => task.action = Action::Wait(wait(value)?),
        "poll" => task.poll = Some(poll(value)?),
        "call" => task.action = Action::Workflow(call(value)?),
        "give" => give(task, value)?,
        "each" => task.for_each = Some(for_each(value)?),
        "late" => task.deadline = Some(DurationMs(number()?)),
        "wait_late" => task.wait_deadline.0 = Some(DurationMs(number()?)),
        "hook" => {
            task.hook = Some(serde_json::from_value(json!(value)).map_err(|e| e.to_string())?);
        }
        "in" => task.environment = Some(value.to_owned()),
        "value" => task.env = BTreeMap::from([("VALUE".to_owned(), value.to_owned())]),
        "on" => task.demand.labels = BTreeMap::from([(name(value), "yes".to_owned())]),
        "cpu" => task.demand.resources.cpu_millis = small()?,
        "memory" => task.demand.resources.memory_bytes = number()?,
        "job" => task.demand.job.0 = Some(job(value)),
        "pool" => task.demand.pool = Some(pool(value)?),
        "priority" => task.priority = value.parse().map_err(|error| format!("{key}: {error}"))?,
        "offer" => task.dispatch_timeout = Some(DurationMs(number()?)),
        _ => set_workspace(line, task, key, value)?,
    }
    Ok(())
}

fn job(text: &str) -> JobKind {
    match text.strip_suffix("/local") {
        Some(kind) => JobKind { kind: name(kind), slot: SlotKind::Local },
        None => JobKind { kind: name(text), slot: SlotKind::Remote },
    }
}

fn set_workspace(
    line: &str,
    task: &mut TaskDefinition,
    key: &str,
    value: &str,
) -> Result<(), String> {
    let (workspace, text) = (task.workspace.0.get_or_insert_default(), Some(value.to_owned()));
    match key {
        "workdir" => workspace.workdir = text,
        "pip" => workspace.requirements = text,
        "take" => {
            let input = |task| Input { task, path: None, to: None };
            workspace.inputs.extend(positions(line, value)?.into_iter().map(input));
        }
        "glob" => workspace.inputs.last_mut().ok_or("glob needs take")?.path = text,
        "to" => workspace.inputs.last_mut().ok_or("to needs take")?.to = text,
        _ => return Err(format!("no option {key}")),
    }
    Ok(())
}

fn call(text: &str) -> Result<Call, String> {
    let (workflow, how) = text.split_once('/').unwrap_or((text, ""));
    let version = (!matches!(how, "" | "detached")).then(|| how.parse()).transpose();
    Ok(Call {
        restarts: Since(false),
        workflow: name(workflow),
        version: version.map_err(|error| format!("{text}: {error}"))?,
        params: Json::new(&json!({})),
        is_awaited: how != "detached",
    })
}

/// A trigger for runs of a workflow: `NAME`, or `NAME/failed`. `?CONDITION` may follow.
#[allow(dead_code, reason = "not every test has triggers")]
pub fn trigger(text: &str) -> TriggerDefinition {
    let (text, when) = text.split_once('?').map_or((text, None), |(text, when)| (text, Some(when)));
    let (workflow, word) = text.split_once('/').unwrap_or((text, ""));
    let wanted = if word == "failed" { ExpectedResult::Failed } else { ExpectedResult::Succeeded };
    let source = EventSource::Runs { workflow: name(workflow), wanted };
    let when = Since(when.map(str::to_owned));
    TriggerDefinition { when, ..TriggerDefinition::new(name("main"), source) }
}

fn wait(text: &str) -> Result<Wait, String> {
    let mut parts = text.split('/');
    let terms = parts.next().unwrap_or_default();
    let timeout = parts.next().map(str::parse).transpose().map_err(|e| format!("{text}: {e}"))?;
    let words: Vec<&str> = parts.collect();
    let wanted = match words.first() {
        Some(&"failed") => ExpectedResult::Failed,
        Some(&"ended") => ExpectedResult::Ended,
        _ => ExpectedResult::Succeeded,
    };
    let all = terms.split('|').map(|all| {
        let parts = all.split('&').map(|part| vec![Node::Term(term(part, wanted))]);
        joined(parts.collect(), Node::All)
    });
    let condition = joined(all.collect(), Node::Any);
    Ok(Wait {
        condition,
        timeout: timeout.map(DurationMs),
        on_timeout: overdue(&words),
        is_patient: words.contains(&"patient"),
    })
}

fn joined(parts: Vec<Vec<Node>>, by: fn(u32) -> Node) -> Vec<Node> {
    let count = u32::try_from(parts.len()).expect("the value fits");
    parts.into_iter().flatten().chain((count > 1).then(|| by(count))).collect()
}

fn term(text: &str, wanted: ExpectedResult) -> Term {
    if let Ok(span) = text.parse() {
        return Term::For(DurationMs(span));
    }
    if let Some(time) = text.strip_prefix('@') {
        return Term::Until(time.replace(';', ":"));
    }
    if let Some(file) = text.strip_prefix('?') {
        let params = Json::new(&json!({"path": format!("/{file}")}));
        return Term::Look { kind: name("file"), params };
    }
    let (runs, window) = text.split_once('~').unwrap_or((text, "same_day"));
    let (workflow, task) = runs.split_once('.').unwrap_or((runs, ""));
    let task = (!task.is_empty()).then(|| name(task));
    let every_time = quorate_model::format::Since(window.starts_with("all_of_"));
    let window = window.trim_start_matches("all_of_").to_owned();
    let decided_by = quorate_model::format::Since::default();
    Term::Runs(Dependency {
        asset: Since(None),
        workflow: name(workflow),
        task,
        wanted,
        window,
        every_time,
        decided_by,
    })
}

fn poll(text: &str) -> Result<Poll, String> {
    let (every, rest) = text.split_once('/').ok_or_else(|| format!("no / in {text}"))?;
    let (timeout, word) = rest.split_once('/').unwrap_or((rest, ""));
    let number = |text: &str| text.parse().map(DurationMs).map_err(|e| format!("{text}: {e}"));
    Ok(Poll { every: number(every)?, timeout: number(timeout)?, on_timeout: overdue(&[word]) })
}

fn overdue(words: &[&str]) -> OnWaitTimeout {
    if words.contains(&"skip") { OnWaitTimeout::Skip } else { OnWaitTimeout::Fail }
}

fn give(task: &mut TaskDefinition, text: &str) -> Result<(), String> {
    let Action::Workflow(call) = &mut task.action else { return Err("give needs call".into()) };
    let (name, value) = text.split_once('=').ok_or_else(|| format!("no = in {text}"))?;
    let mut params = call.params.value();
    params[name] = json!(value);
    call.params = Json::new(&params);
    Ok(())
}

fn for_each(text: &str) -> Result<ForEach, String> {
    let mut parts = text.split('/');
    let items = parts.next().unwrap_or_default();
    let items = match items.parse::<u32>() {
        Ok(count) => json!((0..count).collect::<Vec<_>>()),
        Err(_) => json!(items),
    };
    let parallel = parts.next().map(str::parse).transpose().map_err(|e| format!("{text}: {e}"))?;
    let fail_fast = parts.next() == Some("fast");
    Ok(ForEach { items: Json::new(&items), name: name("item"), parallel, fail_fast })
}

fn switch(line: &str, text: &str) -> Result<Switch, String> {
    let mut switch = Switch { arms: Vec::new(), otherwise: Vec::new() };
    for arm in text.split(';') {
        let (when, then) = arm.rsplit_once('>').ok_or_else(|| format!("no > in {arm}"))?;
        let then = positions(line, then)?;
        if when.is_empty() {
            switch.otherwise = then;
        } else {
            switch.arms.push(Arm { when: when.to_owned(), then });
        }
    }
    Ok(switch)
}

/// `reports`, or `reports/2` for two slots.
fn pool(text: &str) -> Result<PoolShare, String> {
    let (pool, slots) = text.split_once('/').unwrap_or((text, "1"));
    let slots = slots.parse().map_err(|error| format!("{text}: {error}"))?;
    Ok(PoolShare { name: name(pool), slots })
}

fn causes(text: &str) -> Result<Vec<RetryCause>, String> {
    let cause = |word: &str| match word {
        "exit" => Ok(RetryCause::Exit),
        "signal" => Ok(RetryCause::Signal),
        "timeout" => Ok(RetryCause::Timeout),
        other => match other.strip_prefix("exit").map(str::parse) {
            Some(Ok(code)) => Ok(RetryCause::ExitCode(code)),
            Some(Err(_)) | None => Err(format!("no cause {other}")),
        },
    };
    text.split(',').map(cause).collect()
}

fn approval(text: &str) -> Result<Approval, String> {
    let mut parts = text.split('/');
    let message = parts.next().unwrap_or_default().to_owned();
    let timeout = parts.next().map(str::parse).transpose().map_err(|e| format!("{text}: {e}"))?;
    let on_timeout =
        if parts.next() == Some("approve") { OnTimeout::Approve } else { OnTimeout::Reject };
    let (kind, default) = (ParamKind::Int, Some(Json::new(&json!(3))));
    let (rules, description) = (Rules::default(), String::new());
    let input = Param { kind, default, rules, description };
    let inputs = [(name("n"), input)].into();
    let timeout = timeout.map(DurationMs);
    Ok(Approval { message, approvers: Vec::new(), inputs, timeout, on_timeout })
}
