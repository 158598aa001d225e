//! Deploys of many workflows: the bytes that they send and store, and their failures.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::Repo;
use crate::user::{Ran, Server, User, until};

/// More than one lookup.
const WORKFLOWS: usize = 105;

/// How a proxy treats the routes that deploy only changes.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    Open,
    /// The deploy is stored, but the client gets no response.
    ResponseLost,
}

/// The first line and the body of each request.
type Requests = Vec<(String, Vec<u8>)>;

fn relay(
    mut client: &TcpStream,
    server: &str,
    route: Route,
    seen: &Mutex<Requests>,
) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    // The CLI first probes the port with a connection that sends nothing.
    let line = head.lines().next().ok_or(io::ErrorKind::UnexpectedEof)?.to_owned();
    let (mut server, mut response) = (TcpStream::connect(server)?, Vec::new());
    server.write_all(head.replacen("\r\n", "\r\nconnection: close\r\n", 1).as_bytes())?;
    server.write_all(&body)?;
    server.read_to_end(&mut response)?;
    let mut seen = seen.lock().expect("no thread panics");
    let is_first_batch =
        line.starts_with("POST /v1/deploys") && seen.iter().all(|(other, _)| *other != line);
    seen.push((line, body));
    if route == Route::ResponseLost && is_first_batch {
        Ok(())
    } else {
        client.write_all(&response)
    }
}

impl Repo {
    /// A repository whose workflows ship a folder of 1 MB, and print a part of it.
    fn site(workflows: usize) -> Self {
        let repo = Self::with_server(&[("lib/a.txt", "first"), ("lib/b.txt", " edition")]);
        for file in 0..20 {
            let mut rows = String::new();
            (0..3_000).for_each(|row| writeln!(rows, "file {file}, row {row}").expect("it fits"));
            repo.write(&format!("lib/rows{file}.csv"), &rows);
        }
        for at in 0..workflows {
            repo.write(
                &format!("w{at:03}.yaml"),
                "files: [lib]\nrun: echo \"<$(cat lib/*.txt)>\"\n",
            );
        }
        repo
    }

    /// Applies the repository through a proxy.
    fn apply_through(&self, route: Route) -> (Ran, Requests) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("the socket is bound");
        let server = self._server.as_ref().expect("a server runs").url.replace("http://", "");
        let seen = Arc::new(Mutex::default());
        let log = Arc::clone(&seen);
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| drop(relay(&it, &server, route, &log)));
        });
        let ran = self.run(&format!("quorate apply . --address http://{address}")).exits(0);
        let requests = seen.lock().expect("no thread panics").clone();
        (ran, requests)
    }
}

fn sources_in(requests: &Requests) -> usize {
    requests.iter().map(|(_, body)| String::from_utf8_lossy(body).matches("run: ").count()).sum()
}

#[test]
fn apply_sends_only_the_changed_files_in_a_few_requests() {
    let repo = Repo::site(WORKFLOWS);
    repo.run("quorate apply .").exits(0);
    repo.write("lib/a.txt", "second");
    repo.write("lib/c.txt", " try");
    fs::remove_file(repo.dir.join("lib/b.txt")).unwrap();
    repo.write("w007.yaml", "files: [lib]\nrun: echo own $(cat lib/a.txt)\n");
    let (ran, requests) = repo.apply_through(Route::Open);
    let bytes: usize = requests.iter().map(|(_, body)| body.len()).sum();
    // One more asks for the server's release.
    let (asks, requests): (Requests, Requests) =
        requests.into_iter().partition(|it| it.0.starts_with("GET /v1/version "));
    assert_eq!(asks.len(), 1);
    assert!(requests.len() <= 10 && bytes < 30_000, "{} requests, {bytes} bytes", requests.len());
    assert_eq!((sources_in(&requests), ran.out.matches("v2       yes").count()), (1, WORKFLOWS));
    ran.prints_stderr("uploaded 2 changed files").prints_stderr("sent 105 of 105 workflows");
    repo.run("quorate submit w104 --watch").exits(0).prints("<second try>");
    repo.run("quorate submit w007 --watch").exits(0).prints("own second");
    repo.run("quorate submit w104 --version 1 --watch").exits(0).prints("<first edition>");
    repo.run("quorate diff .").exits(0);
    let (ran, requests) = repo.apply_through(Route::Open);
    assert_eq!((sources_in(&requests), ran.out.matches("v2       no").count()), (0, WORKFLOWS));
}

#[test]
fn lost_response_gives_one_new_version() {
    let repo = Repo::site(3);
    repo.run("quorate apply .").exits(0);
    repo.write("lib/a.txt", "2");
    let (ran, requests) = repo.apply_through(Route::ResponseLost);
    assert_eq!(ran.out.matches("v2       yes").count(), 3, "{ran:?}");
    assert_eq!(requests.iter().filter(|it| it.0.starts_with("POST /v1/deploys")).count(), 2);
    repo.run("quorate submit w002 --watch").exits(0).prints("<2 edition>");
}

#[test]
fn changed_template_takes_effect_in_an_unchanged_workflow_file() {
    let repo = Repo::with_server(&[("w.yaml", "tasks: [{id: a, uses: greet}]\n")]);
    for word in ["first", "second"] {
        repo.write("templates/greet.yaml", &format!("kind: template\nrun: echo {word} greeting\n"));
        repo.run("quorate apply w.yaml").exits(0);
        repo.run("quorate submit w --watch").exits(0).prints(&format!("{word} greeting"));
    }
}

#[test]
fn rejected_workflow_stops_the_whole_deploy() {
    let repo = Repo::site(WORKFLOWS + 1);
    repo.run("quorate apply .").exits(0);
    repo.write("lib/a.txt", "second");
    fs::remove_file(repo.dir.join("w105.yaml")).unwrap();
    repo.write("w104.yaml", "schedule: {cron: '0 0 1 1 *', calendar: days}\nrun: 'true'\n");
    repo.run("quorate apply . --prune --yes")
        .exits(1)
        .prints_stderr("w104: calendar days not found");
    for (name, word) in [("w099", "<first"), ("w100", "<first"), ("w105", "<first")] {
        repo.run(&format!("quorate submit {name} --watch")).exits(0).prints(word);
    }
    repo.run("quorate calendar set days --include MON-FRI").exits(0);
    let out = repo.run("quorate apply . --prune --yes").exits(0).out;
    assert_eq!((out.matches("v2       no").count(), out.matches("v2       yes").count()), (0, 105));
}

#[test]
fn deploy_does_not_exceed_the_cap_on_workflows() {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--max-workflows", "2"]);
    let files = ["a.yaml", "b.yaml", "c.yaml", "d.yaml"].map(|name| (name, "run: 'true'"));
    let repo = Repo::create(user, Some(server), &files);
    repo.run("quorate apply .").prints_stderr("max_workflows leaves room for 2");
    assert_eq!(repo.stored(), "");
}

fn bytes_in(folder: &Path) -> u64 {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.map(|path| bytes_in(&path) + path.metadata().map_or(0, |found| found.len())).sum()
}

#[test]
fn old_versions_share_their_files_on_disk_and_still_run() {
    let repo = Repo::site(1);
    for version in 1..=8 {
        repo.write("lib/a.txt", &version.to_string());
        repo.run("quorate apply .").exits(0);
    }
    let bundles = repo.user.home.path().join("data/bundles");
    until("the versions share their files", || (bytes_in(&bundles) < 3_000_000).then_some(()));
    repo.run("quorate submit w000 --version 2 --watch").exits(0).prints("<2 edition>");
    let saved = repo.run("quorate snapshot save ../backup -o json").exits(0);
    assert!(!saved.out.contains("missing_bundles"), "{saved:?}");
    repo.run("quorate restore w000 3").exits(0);
    repo.run("quorate submit w000 --watch").exits(0).prints("<3 edition>");
    repo.write("lib/a.txt", "last");
    repo.run("quorate apply .").exits(0).prints_stderr("uploaded 1 changed file");
    repo.run("quorate submit w000 --watch").exits(0).prints("<last edition>");
}
