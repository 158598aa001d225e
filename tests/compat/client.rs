//! A program written against the client and spec API of version 0.1.0. It must keep compiling.
//!
//! The struct literals name every field, as a user's code may, so a new public field in a request
//! type breaks them. Do not adapt this file to an API change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use quorate_api::client::{
    Answered, AuditQuery, BackfillWish, Client, Decided, Error, LogQuery, Order, Part, Retry,
    RunQuery, Start, TokenWish, Watch, What, Words,
};
use quorate_api::page::Page;
use quorate_api::spec::{self, Code, Diagnostic, Parsed, Severity};
use quorate_api::time::{Span, Time};
use quorate_api::view::*;
use quorate_model::{
    AlertKind, Amendment, BackfillId, Role, RunId, ScheduleId, Verdict, VersionTag, WorkerId,
};
use serde_json::{Map, Value};

use crate::interfaces::DevServer;

const PATIENCE: Duration = Duration::from_secs(60);

const SOURCE: &str = "\
name: greet
params:
  who: world
tasks:
  - id: hello
    env:
      WHO: ${{ params.who }}
    run: echo \"hello $WHO\"
";

/// Pins the argument and result types of the client's methods.
macro_rules! signatures {
    ($($method:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        const _: () = {
            let _ = async |client: &Client, $($argument: $type),*| -> Result<$result, Error> {
                client.$method($($argument),*).await
            };
        };
    )*};
}

signatures! {
    backfill(wish: &BackfillWish) -> BackfillAccepted;
    plan_backfill(wish: &BackfillWish) -> Page<InstantView>;
    backfills() -> Page<BackfillView>;
    backfill_of(id: BackfillId) -> BackfillView;
    steer_backfill(id: BackfillId, verb: &str, words: &Words) -> BackfillAccepted;
    channels() -> Vec<ChannelView>;
    channel(name: &str) -> ChannelView;
    put_channel(
        name: &str,
        kind: &str,
        options: &BTreeMap<String, String>,
        when: Option<&BTreeSet<AlertKind>>,
        every: Option<&str>
    ) -> Put;
    test_channel(name: &str) -> ChannelTested;
    workers() -> Vec<WorkerView>;
    worker(id: WorkerId) -> WorkerView;
    drain(id: WorkerId, by: &str, reason: &str) -> WorkerAccepted;
    make_eligible(id: WorkerId, by: &str) -> WorkerAccepted;
    forget(id: WorkerId) -> ();
    cluster() -> ClusterView;
    cluster_hash() -> ClusterView;
    members() -> Vec<MemberView>;
    add_member(address: &str, voter: bool) -> JoinedView;
    promote_member(id: u64) -> ();
    remove_member(id: u64) -> ();
    transfer_leadership(to: Option<u64>) -> ();
    entries(from: Option<u64>, limit: usize) -> Page<EntryView>;
    version() -> VersionView;
    ready() -> ();
    metrics() -> String;
    cancel(id: RunId, words: &Words, grace: Option<Span>) -> Accepted;
    amend(id: RunId, amendment: &Amendment) -> Accepted;
    delete_run(id: RunId) -> ();
    pause(id: RunId, words: &Words) -> Accepted;
    resume(id: RunId, words: &Words) -> Accepted;
    pause_workflow(name: &str, words: &Words) -> WorkflowAccepted;
    resume_workflow(name: &str) -> WorkflowAccepted;
    queue(limit: usize) -> Page<QueuedView>;
    pools() -> Vec<PoolView>;
    pool(name: &str) -> PoolView;
    set_pool(name: &str, slots: u32) -> PoolAccepted;
    delete_pool(name: &str) -> ();
    retry(id: RunId, retry: &Retry) -> Started;
    preview_retry(id: RunId, retry: &Retry) -> Preview;
    start(start: &Start) -> Started;
    preview(start: &Start) -> Preview;
    runs(query: &RunQuery) -> Page<RunView>;
    find_run(text: &str) -> RunId;
    run(id: RunId) -> RunView;
    run_after(id: RunId, index: u64, wait: Duration) -> RunView;
    wait(id: RunId, timeout: Duration) -> RunView;
    tasks(id: RunId) -> Vec<TaskView>;
    task(id: RunId, task: &str) -> TaskView;
    decide(id: RunId, task: &str, decided: &Decided) -> Accepted;
    answer(id: RunId, task: &str, answered: &Answered) -> Accepted;
    attempt(id: RunId, task: &str, attempt: u32) -> AttemptView;
    transitions(id: RunId) -> Vec<TransitionView>;
    artifacts(id: RunId) -> Vec<ArtifactView>;
    schedules(workflow: Option<&str>) -> Vec<ScheduleView>;
    schedule(id: &ScheduleId) -> ScheduleView;
    next_instants(id: &ScheduleId, from: Option<Time>, count: usize) -> Page<InstantView>;
    ticks(id: &ScheduleId) -> Page<TickView>;
    tick(id: &ScheduleId, instant: &str) -> TickView;
    pause_schedule(id: &ScheduleId, words: &Words) -> ScheduleAccepted;
    resume_schedule(id: &ScheduleId) -> ScheduleAccepted;
    trigger_schedule(id: &ScheduleId) -> Started;
    put_variable(name: &str, value: &Value, expected: Option<VersionTag>) -> Put;
    put_environment(
        name: &str,
        env: &BTreeMap<String, String>,
        expected: Option<VersionTag>
    ) -> Put;
    put_calendar(name: &str, calendar: &Calendar) -> Put;
    put_secret(name: &str, value: &str, expected: Option<VersionTag>) -> Put;
    rotate_secret_key() -> SecretKeyView;
    tokens() -> Vec<TokenView>;
    create_token(wish: &TokenWish) -> NewToken;
    revoke_token(name: &str) -> ();
    me() -> CallerView;
    audit(query: &AuditQuery) -> Page<DeedView>;
    workflows(token: Option<&str>, limit: usize) -> Page<WorkflowSummary>;
    workflow(name: &str) -> WorkflowView;
    put_workflow(name: &str, source: &str, expected: Option<VersionTag>) -> Put;
    restore_workflow(name: &str, version: u32) -> Put;
    delete_workflow(name: &str, expected: Option<VersionTag>) -> ();
    versions(name: &str, token: Option<&str>, limit: usize) -> Page<VersionSummary>;
    version_of(name: &str, number: u32) -> WorkflowView;
    validate(source: &str) -> Validity;
}

fn words() -> Words {
    Words { by: "ada".to_owned(), reason: "a test".to_owned() }
}

#[test]
fn parses_and_formats_a_workflow() {
    let Parsed { name, definition, warnings } = spec::parse(SOURCE, None).unwrap();
    assert_eq!((name.as_str(), warnings.len()), ("greet", 0));
    assert_eq!(spec::coerce(&definition, "who", "Ada").unwrap(), "Ada");
    let formatted: String = spec::format(SOURCE, None).unwrap();
    assert_eq!(spec::parse(&formatted, None).unwrap().definition.tasks, definition.tasks);
    assert_eq!(spec::name_of_file("greet.quorate.yaml").as_deref(), Some("greet"));

    let wrong = "run: echo\nretrys: 2\n";
    let found: Vec<Diagnostic> = spec::parse(wrong, Some("wrong")).unwrap_err();
    assert_eq!((found[0].severity, found[0].code), (Severity::Error, Code::UnknownKey));
    assert_eq!(found[0].span.map(|span| span.line), Some(2));
    assert!(spec::render_text(&found, "wrong.yaml", wrong).contains("wrong.yaml:2"));
}

#[tokio::test]
async fn runs_a_workflow() -> Result<(), Error> {
    let server = DevServer::start(&["--dev"]);
    let client = Client::new([&server.url])?.with_deadline(PATIENCE).with_stale(false);
    assert_eq!(client.put_workflow("greet", SOURCE, None).await?.version, 1);
    let start = Start {
        what: What::Stored { name: "greet".to_owned(), version: Some(1) },
        params: Map::from_iter([("who".to_owned(), Value::from("Ada"))]),
        vars: Map::new(),
        labels: BTreeMap::from([("team".to_owned(), "core".to_owned())]),
        priority: Some(1),
        note: words(),
        logical_time: None,
        from: None,
        until: None,
        run_id: None,
        key: Some("first".to_owned()),
    };
    let id: RunId = client.start(&start).await?.id;
    assert_eq!(client.wait(id, PATIENCE).await?.state, RunState::Succeeded);
    read_back(&client, id).await?;

    let retry = Retry { part: Part::All, params: Map::new(), words: words(), key: None };
    assert_ne!(client.retry(id, &retry).await?.id, id);
    let inline = What::Inline { source: "run: echo".to_owned(), name: "inline".to_owned() };
    assert_eq!(client.preview(&Start::of(inline)).await?.tasks.len(), 1);
    manage(&client, id).await
}

async fn read_back(client: &Client, id: RunId) -> Result<(), Error> {
    let query = LogQuery { follow: false, tail: None, since: None, offset: 0, stream: None };
    let lines: Vec<LogLine> = client.log(id, "hello", 1, query).try_collect().await?;
    assert!(lines.iter().any(|line| line.line == "hello Ada"), "{lines:?}");

    let query = RunQuery {
        workflows: vec!["greet".to_owned()],
        states: vec![RunState::Succeeded],
        labels: vec![("team".to_owned(), "core".to_owned())],
        asking: false,
        created_after: None,
        created_before: None,
        id: None,
        retry_of: None,
        parent: None,
        children: false,
        limit: 10,
        page_token: None,
    };
    assert_eq!(client.runs(&query).await?.items[0].id, id);

    let watch = Watch { runs: vec![id], workflows: Vec::new(), cluster: false, index: Some(1) };
    let change = tokio::time::timeout(PATIENCE, client.changes(watch).try_next()).await;
    let change: Option<ChangeView> = change.expect("the run has past events")?;
    assert!(change.is_some());
    Ok(())
}

async fn manage(client: &Client, id: RunId) -> Result<(), Error> {
    let wish = TokenWish {
        name: "reader".parse().expect("a valid name"),
        role: Role::Viewer,
        workflows: Vec::new(),
        expires_in: Some("1h".to_owned()),
    };
    client.create_token(&wish).await?;
    let amendment = Amendment {
        note: "seen".to_owned(),
        labels: BTreeMap::new(),
        priority: None,
        by: words().by,
    };
    assert_eq!(client.amend(id, &amendment).await?.id, id);
    let query = AuditQuery {
        who: Vec::new(),
        verbs: Vec::new(),
        subjects: Vec::new(),
        workflows: Vec::new(),
        after: None,
        limit: 10,
    };
    assert!(!client.audit(&query).await?.items.is_empty());

    // The run has ended, and the workflow has no schedule, so the server refuses the rest.
    let Words { by, reason } = words();
    let decided = Decided {
        verdict: Verdict::Failed,
        only_held: true,
        by: by.clone(),
        comment: String::new(),
        outputs: None,
    };
    assert_eq!(
        client.decide(id, "hello", &decided).await.err().and_then(|e| e.status()),
        Some(409)
    );
    let answered = Answered { inputs: None, by: by.clone(), comment: String::new() };
    assert_eq!(
        client.answer(id, "hello", &answered).await.err().and_then(|e| e.status()),
        Some(409)
    );
    let wish = BackfillWish {
        schedule: "greet".parse().ok(),
        from: Some("2020-01-01".to_owned()),
        to: Some("2020-01-02".to_owned()),
        instants: Vec::new(),
        failed_of: None,
        order: Order::Ascending,
        parallel: None,
        dependents: false,
        params: Map::new(),
        by,
        reason,
    };
    let refused = client.backfill(&wish).await;
    assert!(matches!(&refused, Err(Error::Problem(p)) if p.status == 404), "{refused:?}");
    Ok(())
}
