//! A stand-in for the REST APIs of YARN, written from Hadoop's documentation and source.
//!
//! An application is a file that the test's `spark-submit` writes. The file is named after the id,
//! and holds the arguments.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use serde_json::{Value, json};

struct Request {
    method: String,
    target: String,
    body: String,
    head: Vec<String>,
}

/// The status, extra headers and body of a response.
type Reply = (u16, String, String);

/// Serves requests on a free port until the test binary exits. Returns `HOST:PORT`.
fn serve(handle: impl Fn(&Request, &str) -> Reply + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let own = address.clone();
    let answer = Arc::new(move |mut stream: TcpStream| {
        let Some(request) = read(&stream) else { return };
        let (status, headers, body) = handle(&request, &own);
        let head = format!("HTTP/1.1 {status} \r\n{headers}Content-Length: {}", body.len());
        drop(stream.write_all(format!("{head}\r\nConnection: close\r\n\r\n{body}").as_bytes()));
    });
    thread::spawn(move || {
        // A frozen worker can leave its request unfinished, and must not block the others.
        for stream in listener.incoming().flatten() {
            let answer = Arc::clone(&answer);
            thread::spawn(move || answer(stream));
        }
    });
    address
}

fn read(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut body).ok()?;
    let mut words = head.first()?.split(' ').map(str::to_owned);
    Some(Request { method: words.next()?, target: words.next()?, body, head: head.clone() })
}

/// Starts a server that demands Kerberos.
pub(crate) fn kerberized() -> String {
    serve(|_, _| (401, "WWW-Authenticate: Negotiate\r\n".to_owned(), String::new()))
}

/// Starts a server that answers like a standalone master on standby.
pub(crate) fn standby_master() -> String {
    let state = json!({
        "url": "spark://127.0.0.1:1", "status": "STANDBY",
        "workers": [], "activedrivers": [], "completeddrivers": [],
    });
    serve(move |_, _| (200, String::new(), state.to_string()))
}

#[derive(Default)]
pub(crate) struct State {
    /// The state and final status of each application that is not running.
    pub(crate) states: BTreeMap<String, (&'static str, &'static str)>,
    /// The ids for which a kill request was accepted. The test decides when they end.
    pub(crate) killed: Vec<String>,
    /// Whether the server responds with 503.
    pub(crate) is_down: bool,
    /// Whether only the owner sees the details of an application (`yarn.acl.enable`).
    pub(crate) has_acls: bool,
    /// Whether lists leave out the applications of other users.
    pub(crate) filters_by_user: bool,
    /// Whether `user.name` is ignored, as behind a gateway.
    pub(crate) ignores_user: bool,
    /// By id, the latest attempt and the number of preempted drivers, if not 1 and 0.
    pub(crate) attempts: BTreeMap<String, (u32, u32)>,
    /// Whether a request needs SPNEGO or its cookie, as with Hadoop's `AuthenticationFilter`.
    pub(crate) needs_kerberos: bool,
    /// How often a client has negotiated. Only the newest cookie is valid.
    pub(crate) sign_ins: usize,
    /// The target of every request.
    pub(crate) requests: Vec<String>,
}

pub(crate) struct ResourceManager {
    /// The address of a standby, which redirects to the active server.
    pub(crate) standby: String,
    apps: PathBuf,
    state: Arc<Mutex<State>>,
}

impl ResourceManager {
    pub(crate) fn start(apps: PathBuf) -> Self {
        fs::create_dir(&apps).unwrap();
        let state = Arc::<Mutex<State>>::default();
        let server = Self { standby: String::new(), apps: apps.clone(), state: Arc::clone(&state) };
        let active = serve(move |request, own| server.respond(request, own));
        let standby = serve(move |request, _| {
            (307, format!("Location: http://{active}{}\r\n", request.target), String::new())
        });
        Self { standby, apps, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns the arguments of `spark-submit` for each application, by id.
    pub(crate) fn submissions(&self) -> BTreeMap<String, String> {
        let files = fs::read_dir(&self.apps).into_iter().flatten().flatten();
        let read = |file: fs::DirEntry| {
            Some((file.file_name().into_string().ok()?, fs::read_to_string(file.path()).ok()?))
        };
        files.filter_map(read).collect()
    }

    /// Forgets an application, as a restart without recovery does.
    pub(crate) fn forget(&self, id: &str) {
        fs::remove_file(self.apps.join(id)).unwrap();
    }

    fn apps(&self, state: &State, own: &str, may_view: bool) -> Vec<Value> {
        let app = |(id, arguments): (String, String)| {
            let tags = arguments.lines().find_map(|line| line.strip_prefix("spark.yarn.tags="));
            let (attempt, preempted) = state.attempts.get(&id).unwrap_or(&(1, 0));
            let container = format!("container_e02_1_0001_{attempt:02}_000001");
            let logs = format!("http://{own}/node/containerlogs/{container}/etl");
            let (state, status) = state.states.get(&id).unwrap_or(&("RUNNING", "UNDEFINED"));
            json!({
                "id": id, "user": "etl", "queue": "default", "state": state, "finalStatus": status,
                "diagnostics": if *status == "FAILED" { "User class threw exception" } else { "" },
                "applicationTags": tags.unwrap_or_default().to_lowercase(),
                "amContainerLogs": may_view.then_some(logs), "startedTime": u8::from(may_view),
                "numAMContainerPreempted": if may_view { *preempted } else { 0 },
            })
        };
        self.submissions().into_iter().map(app).collect()
    }

    fn respond(&self, request: &Request, own: &str) -> Reply {
        let mut state = self.state();
        let has =
            |start: &str| request.head.iter().any(|line| line.to_lowercase().starts_with(start));
        // Every SPNEGO token with a Kerberos ticket starts like this.
        if state.needs_kerberos && has("authorization: negotiate yii") {
            state.sign_ins += 1;
            let cookie = format!("Set-Cookie: hadoop.auth=\"s={}\"; HttpOnly\r\n", state.sign_ins);
            return (200, cookie, String::new());
        } else if state.needs_kerberos
            && !has(&format!("cookie: hadoop.auth=\"s={}\"", state.sign_ins))
        {
            let headers = "WWW-Authenticate: Negotiate\r\nSet-Cookie: hadoop.auth=; HttpOnly\r\n";
            return (401, headers.to_owned(), String::new());
        }
        state.requests.push(request.target.clone());
        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        let query: BTreeMap<_, _> = query.split('&').filter_map(|it| it.split_once('=')).collect();
        let is_owner = query.get("user.name") == Some(&"etl") && !state.ignores_user;
        let mut apps = self.apps(&state, own, is_owner || !state.has_acls);
        let path: Vec<&str> = path.trim_start_matches("/ws/v1/").split('/').collect();
        let (status, body) = match (request.method.as_str(), &path[..]) {
            _ if state.is_down => (503, json!(null)),
            ("GET", ["cluster", "apps"]) => {
                apps.retain(|_| is_owner || !state.filters_by_user);
                for (parameter, field) in
                    [("states", "state"), ("applicationTags", "applicationTags")]
                {
                    let Some(wanted) = query.get(parameter) else { continue };
                    let is_wanted = |value: &str| wanted.split(',').any(|one| one == value);
                    apps.retain(|app| app[field].as_str().unwrap().split(',').any(is_wanted));
                }
                (200, json!({"apps": (!apps.is_empty()).then(|| json!({"app": apps}))}))
            }
            ("GET", ["cluster", "apps", id]) => match apps.iter().find(|app| app["id"] == *id) {
                Some(app) => (200, json!({"app": app})),
                None => {
                    let message = format!("app with id: {id} not found");
                    (404, json!({"RemoteException": {"message": message}}))
                }
            },
            ("PUT", ["cluster", "apps", id, "state"]) if is_owner => {
                assert_eq!(request.body, r#"{"state":"KILLED"}"#);
                state.killed.push((*id).to_owned());
                (202, json!({"state": "RUNNING"}))
            }
            ("GET", ["node", "containerlogs", container, file]) => {
                let text = if *file == "stdout" { "::output rows=many\n" } else { "last words\n" };
                let head = format!("Container: {container} on node\nLogLength:{}", text.len());
                let body = format!("{head}\nLogContents:\n{text}End of LogType:{file}.\n***\n");
                return (200, String::new(), body);
            }
            _ => (403, json!(null)),
        };
        (status, String::new(), body.to_string())
    }
}
