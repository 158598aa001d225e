//! OpenTelemetry traces, as an OTLP/HTTP receiver on loopback gets them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::site::{Site, ok};

/// A trace context in the environment of the servers and workers.
const UNRELATED: &str = "00-11111111111111111111111111111111-2222222222222222-01";

/// A decoded protobuf message: the values of each field. Numbers are in little-endian order.
#[derive(Debug)]
struct Message(BTreeMap<u64, Vec<Vec<u8>>>);

fn varint(bytes: &mut &[u8]) -> u64 {
    let end = bytes.iter().position(|&byte| byte < 0x80).expect("a varint ends");
    let digits = bytes.split_off(..=end).expect("the digits are there");
    digits.iter().rev().fold(0, |value, &digit| value << 7 | u64::from(digit & 0x7f))
}

impl Message {
    fn decode(mut bytes: &[u8]) -> Self {
        let mut fields: BTreeMap<_, Vec<_>> = BTreeMap::new();
        while !bytes.is_empty() {
            let tag = varint(&mut bytes);
            let value = if tag & 7 == 0 {
                varint(&mut bytes).to_le_bytes().to_vec()
            } else {
                let length = if tag & 7 == 1 { 8 } else { varint(&mut bytes) };
                let length = usize::try_from(length).expect("a length is small");
                bytes.split_off(..length).expect("the value is complete").to_vec()
            };
            fields.entry(tag >> 3).or_default().push(value);
        }
        Self(fields)
    }

    fn all(&self, field: u64) -> Vec<Self> {
        self.0.get(&field).into_iter().flatten().map(|bytes| Self::decode(bytes)).collect()
    }

    fn bytes(&self, field: u64) -> &[u8] {
        self.0.get(&field).map_or(&[], |values| &values[0])
    }

    fn text(&self, field: u64) -> String {
        String::from_utf8_lossy(self.bytes(field)).into_owned()
    }

    fn number(&self, field: u64) -> Option<u64> {
        self.bytes(field).try_into().ok().map(u64::from_le_bytes)
    }

    fn attributes(&self, field: u64) -> BTreeMap<String, String> {
        let pair = |pair: &Self| {
            let value = Self::decode(pair.bytes(2));
            (pair.text(1), value.number(3).map_or_else(|| value.text(1), |it| it.to_string()))
        };
        self.all(field).iter().map(pair).collect()
    }

    /// The trace context of a span or a link.
    fn context(&self) -> String {
        context(self.bytes(1), self.bytes(2))
    }
}

fn context(trace: &[u8], span: &[u8]) -> String {
    format!("00-{}-{}-01", hex::encode(trace), hex::encode(span))
}

/// A received span. Spans are identified by their `traceparent` value.
#[derive(Clone, Debug)]
struct Span {
    context: String,
    parent: Option<String>,
    links: Vec<String>,
    name: String,
    times: [u64; 2],
    /// Includes the attributes of the resource.
    attributes: BTreeMap<String, String>,
    error: Option<String>,
}

fn spans_of(request: &[u8]) -> Vec<Span> {
    let group = Message::decode(Message::decode(request).bytes(1));
    let resource = Message::decode(group.bytes(1)).attributes(1);
    let read = |span: &Message| Span {
        context: span.context(),
        parent: span.0.contains_key(&4).then(|| context(span.bytes(1), span.bytes(4))),
        links: span.all(13).iter().map(Message::context).collect(),
        name: span.text(5),
        times: [7, 8].map(|field| span.number(field).expect("a span has times")),
        attributes: resource.clone().into_iter().chain(span.attributes(9)).collect(),
        error: span.all(15).iter().find(|it| it.number(3) == Some(2)).map(|it| it.text(2)),
    };
    Message::decode(group.bytes(2)).all(2).iter().map(read).collect()
}

/// Keeps the bodies of the export requests that have the right credentials.
struct Receiver {
    url: String,
    bodies: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Receiver {
    fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&bodies);
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                kept.lock().expect("no thread panicked").extend(read_export(&stream));
                drop(write!(stream, "HTTP/1.1 {status} Test\r\ncontent-length: 0\r\n\r\n"));
            }
        });
        Self { url, bodies }
    }

    fn bodies(&self) -> Vec<Vec<u8>> {
        self.bodies.lock().expect("no thread panicked").clone()
    }

    fn spans(&self) -> Vec<Span> {
        self.bodies().iter().flat_map(|body| spans_of(body)).collect()
    }

    /// Waits for a span with this name and attribute.
    #[track_caller]
    fn span(&self, name: &str, key: &str, value: &str) -> Span {
        let is_wanted = |span: &Span| {
            span.name == name && span.attributes.get(key).is_some_and(|found| found == value)
        };
        let what = format!("span {name} with {key}={value} arrives");
        until(SOON, &what, || self.spans().into_iter().find(is_wanted))
    }

    /// Waits for the span of a run.
    #[track_caller]
    fn run(&self, run: &str) -> Span {
        let is_wanted = |span: &Span| {
            span.attributes["quorate.run.id"] == run
                && !span.attributes.contains_key("quorate.task")
        };
        until(SOON, "the span of the run arrives", || self.spans().into_iter().find(is_wanted))
    }
}

fn read_export(stream: &TcpStream) -> Option<Vec<u8>> {
    let mut stream = BufReader::new(stream);
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length =
        head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    let wanted = ["POST /v1/traces HTTP/1.1", "authorization: Bearer private-token"];
    wanted.iter().all(|line| head.iter().any(|found| found == line)).then_some(body)
}

/// Options for a cluster with separate workers, in which `variable` names the endpoint.
fn options(variable: &str, endpoint: &str) -> Options {
    let env = [
        (variable, endpoint),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", endpoint),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "authorization=Bearer%20private-token"),
        ("OTEL_SERVICE_NAME", "scheduler"),
        ("TRACEPARENT", UNRELATED),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Options { workers: false, env, ..Options::default() }
}

fn start(nodes: usize, options: &Options) -> Cluster {
    let mut cluster = Cluster::start(nodes, options);
    cluster.start_worker("apart", &["--http-allow", "127.0.0.1"]);
    cluster
}

fn traced(nodes: usize, endpoint: &str) -> Cluster {
    start(nodes, &options("QUORATE_OTLP_ENDPOINT", endpoint))
}

/// Reads a file that a task wrote.
fn written(cluster: &Cluster, file: &str) -> String {
    let text = fs::read_to_string(cluster.ledger.folder().join(file));
    text.expect("the task wrote the file").trim().to_owned()
}

fn metrics(cluster: &Cluster) -> String {
    cluster.client.request(&Request::get("/metrics")).text()
}

const ATTEMPTS: &str = r#"
- id: flaky
  retry: {limit: 1, delay: 10ms}
  env: {VALUE: private-value}
  run: |
    echo "$TRACEPARENT" > "$PROOF/context$QUORATE_ATTEMPT"
    env > "$PROOF/env"
    echo out=private-output > "$QUORATE_OUTPUT"
    [ "$QUORATE_ATTEMPT" = 2 ] || exit 3
- {id: own, env: {TRACEPARENT: mine}, run: 'echo "$TRACEPARENT" > "$PROOF/own"'}
- {id: call, http: "SITE/call"}
- {id: sensor, wait: {http: "SITE/sensor"}}
- {id: own_header, http: {url: "SITE/own", headers: {TraceParent: mine}}}
- {id: pause, wait: 10ms}
- {id: slow, timeout: 1s, run: sleep 600}
"#;

#[test]
fn run_is_a_trace_whose_attempts_get_their_own_context() {
    let (receiver, site) = (Receiver::start(200), Site::start(|_| ok("")));
    let cluster = traced(1, &receiver.url);
    let run = cluster.client.submit(&ATTEMPTS.replace("SITE", &site.url("")));
    assert_eq!(cluster.client.await_end(&run), "failed");
    let root = receiver.run(&run);
    assert_eq!((&root.parent, root.error.as_deref()), (&None, Some("failed")));
    assert_eq!(root.attributes["service.name"], "scheduler");
    assert_eq!(root.attributes["quorate.run.trigger"], "manual");

    let [first, second] = ["1", "2"].map(|it| receiver.span("flaky", "quorate.attempt", it));
    assert_eq!(first.context, written(&cluster, "context1"));
    assert_eq!(second.context, written(&cluster, "context2"));
    assert_eq!((first.error.as_deref(), second.error), (Some("failed: exit code 3"), None));
    assert_eq!(first.attributes["process.exit.code"], "3");
    assert_eq!(first.attributes["quorate.worker"], "apart");
    assert_eq!(first.attributes["quorate.workflow"], root.name);
    assert!([root.times[0], first.times[0], first.times[1], root.times[1]].is_sorted());
    assert_eq!(written(&cluster, "own"), "mine");
    assert!(!written(&cluster, "env").contains("OTEL_"));

    let sent = |path: &str| {
        let request = site.requests().into_iter().rfind(|request| request.path == path);
        request.expect("the request was sent").headers["traceparent"].clone()
    };
    let succeeded = |task: &str| receiver.span(task, "quorate.state", "succeeded");
    assert_eq!(sent("/call"), succeeded("call").context);
    assert_eq!(sent("/sensor"), succeeded("sensor").context);
    assert_eq!(sent("/own"), "mine");
    assert_eq!(succeeded("pause").attributes["quorate.task.kind"], "wait");
    assert_eq!(receiver.span("slow", "quorate.attempt", "1").error.as_deref(), Some("timed out"));

    let spans = receiver.spans();
    let distinct: BTreeSet<_> = spans.iter().map(|span| &span.context).collect();
    assert_eq!(distinct.len(), spans.len(), "{spans:#?}");
    let mut tasks = spans.iter().filter(|span| span.context != root.context);
    assert!(tasks.all(|span| span.parent.as_ref() == Some(&root.context)), "{spans:#?}");
    assert!(!String::from_utf8_lossy(&receiver.bodies().concat()).contains("private"));
    let count = format!("quorate_spans_exported_total {}\n", spans.len());
    until(SOON, "the spans are counted", || metrics(&cluster).contains(&count).then_some(()));
}

#[test]
fn child_runs_appear_under_their_parent_or_are_linked() {
    let receiver = Receiver::start(200);
    let cluster = traced(1, &receiver.url);
    let inner = cluster.client.workflow(
        r#"
- id: each
  for_each: [private-a, private-b]
  env: {ITEM: "${{ item }}"}
  run: echo "$TRACEPARENT" > "$PROOF/$QUORATE_RUN_ID-$ITEM"
"#,
    );
    let name = &inner.name;
    let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(inner.text());
    assert!(cluster.client.request(&put).is_ok());
    let run = cluster.client.submit(&format!(
        "- {{id: nested, workflow: {name}}}\n\
         - {{id: detached, workflow: {{name: {name}, wait: false}}}}\n"
    ));
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let root = receiver.run(&run);

    let nested = receiver.span("nested", "quorate.run.id", &run);
    let child = receiver.run(&nested.attributes["quorate.run.child_id"]);
    let each = receiver.span("each", "quorate.run.id", &child.attributes["quorate.run.id"]);
    let items_run = &each.attributes["quorate.run.child_id"];
    let (items, item) =
        (receiver.run(items_run), receiver.span("each", "quorate.run.id", items_run));
    for pair in [&root, &nested, &child, &each, &items, &item].windows(2) {
        assert_eq!(pair[1].parent.as_ref(), Some(&pair[0].context), "{pair:#?}");
    }
    let file = if item.attributes["quorate.task"] == "each.0" { "private-a" } else { "private-b" };
    assert_eq!(written(&cluster, &format!("{items_run}-{file}")), item.context);

    let detached = receiver.span("detached", "quorate.run.id", &run);
    let independent = receiver.run(&detached.attributes["quorate.run.child_id"]);
    assert_eq!(independent.parent, None);
    assert_ne!(independent.context[..35], root.context[..35]);
    assert_eq!(detached.links, [independent.context]);
    assert!(!String::from_utf8_lossy(&receiver.bodies().concat()).contains("private"));
}

#[test]
fn new_leader_exports_the_span_whose_context_the_old_leader_sent() {
    let receiver = Receiver::start(200);
    let mut cluster = traced(3, &receiver.url);
    let run = cluster.client.submit(
        r#"
- id: long
  run: |
    . "$PROOF/ledger.sh"
    echo "$TRACEPARENT" > "$PROOF/context$QUORATE_ATTEMPT"
    began; work_until go; ended
"#,
    );
    cluster.await_start(&run, "long");
    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let attempt = receiver.span("long", "quorate.attempt", "1");
    assert_eq!(attempt.context, written(&cluster, "context1"));
    assert_eq!(attempt.parent, Some(receiver.run(&run).context));
}

#[test]
fn refused_spans_are_counted_and_runs_continue() {
    let receiver = Receiver::start(401);
    let cluster = traced(1, &receiver.url);
    let run = cluster.client.submit("- {id: one, run: 'true'}\n");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    until(SOON, "both spans are dropped, with a warning", || {
        let is_counted = metrics(&cluster).contains("quorate_spans_dropped_total 2\n");
        (is_counted && cluster.nodes[0].log().contains("401 Unauthorized")).then_some(())
    });
    assert!(!cluster.nodes[0].log().contains("private-token"));
}

#[test]
fn standard_variables_alone_do_not_turn_tracing_on() {
    let (receiver, site) = (Receiver::start(200), Site::start(|_| ok("")));
    let mut cluster = start(1, &options("OTEL_EXPORTER_OTLP_ENDPOINT", &receiver.url));
    let run = cluster.client.submit(&format!(
        "- {{id: dump, run: 'env > \"$PROOF/env\"'}}\n\
         - {{id: call, env: {{TRACEPARENT: mine}}, http: \"{}\"}}\n",
        site.url("/")
    ));
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert!(!written(&cluster, "env").contains("TRACEPARENT"));
    assert!(!site.requests()[0].headers.contains_key("traceparent"));
    // An exporter would flush its spans now.
    assert!(cluster.nodes[0].terminate().success());
    assert!(receiver.bodies().is_empty());
}
