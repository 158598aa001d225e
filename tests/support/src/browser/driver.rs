//! A `chromedriver` process and its browser. Under `scripts/test`, the tests use one in turn.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::shared::{self, Claim};
use crate::user::until;

/// Headless, and without background network traffic.
const FLAGS: [&str; 9] = [
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    // Chromium would render parts of its own window as pages, which takes a third of a short test.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,InitialWebUI,\
     WebUIReloadButton,PreloadTopChromeWebUI,SpareRendererForSitePerProcess",
];

/// The file that names a shared driver. It exists only between two tests, so the test after a
/// failed or killed one starts a new browser.
const IDLE: &str = "idle.json";

#[derive(Debug)]
pub(super) struct Driver {
    port: u16,
    pub(super) session: String,
    profile: PathBuf,
    owner: Owner,
}

#[derive(Debug)]
enum Owner {
    Test { process: Child, _home: TempDir },
    Run(Claim),
}

impl Driver {
    /// Waits for the shared driver, or starts one.
    pub(super) fn take() -> Self {
        let mut command = Command::new("chromedriver");
        let Some(claim) = shared::claim("browser") else {
            let home = tempfile::tempdir().unwrap();
            let (folder, (process, port)) =
                (home.path().to_owned(), spawn(&mut command, home.path()));
            return Self::open(port, &folder, Owner::Test { process, _home: home });
        };
        if let Ok(idle) = fs::read(claim.path.join(IDLE)) {
            fs::remove_file(claim.path.join(IDLE)).unwrap();
            let (port, session, profile) = serde_json::from_slice(&idle).unwrap();
            return Self { port, session, profile, owner: Owner::Run(claim) };
        }
        fs::create_dir_all(&claim.path).unwrap();
        let home = tempfile::tempdir_in(&claim.path).unwrap().keep();
        let (process, port) = spawn(command.process_group(0), &home);
        shared::append("process-groups", &process.id().to_string());
        Self::open(port, &home, Owner::Run(claim))
    }

    fn open(port: u16, home: &Path, owner: Owner) -> Self {
        let mut driver =
            Self { port, session: String::new(), profile: home.join("profile"), owner };
        let profile = format!("--user-data-dir={}", driver.profile.display());
        let flags: Vec<&str> = FLAGS.into_iter().chain([profile.as_str()]).collect();
        let wanted = json!({"alwaysMatch": {"goog:chromeOptions": {"args": flags}}});
        let session = driver.request("POST", "/session", &json!({ "capabilities": wanted }));
        session.unwrap()["sessionId"].as_str().unwrap().clone_into(&mut driver.session);
        driver
    }

    /// Sends a short `DevTools` command to the browser itself. The driver can address only pages,
    /// which may not manage contexts, so this exchanges one WebSocket frame with the browser.
    pub(super) fn command_browser(&self, method: &str, params: &Value) -> Value {
        let endpoint = fs::read_to_string(self.profile.join("DevToolsActivePort")).unwrap();
        let (port, path) = endpoint.trim().split_once('\n').unwrap();
        let mut stream = BufReader::new(TcpStream::connect(format!("127.0.0.1:{port}")).unwrap());
        let upgrade = format!(
            "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        );
        stream.get_mut().write_all(upgrade.as_bytes()).unwrap();
        let head = read_head(&mut stream);
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");

        let text = json!({"id": 1, "method": method, "params": params}).to_string();
        let length = u8::try_from(text.len()).ok().filter(|&it| it < 126).expect("a short command");
        // A final text frame, with a mask of zeros.
        let frame = [&[0x81, 0x80 | length, 0, 0, 0, 0], text.as_bytes()].concat();
        stream.get_mut().write_all(&frame).unwrap();
        stream.read_exact(&mut [0; 2]).unwrap();
        let reply = serde_json::Deserializer::from_reader(stream).into_iter::<Value>().next();
        let mut reply = reply.unwrap().expect("a short reply");
        assert!(reply["error"].is_null(), "{method}: {reply}");
        reply["result"].take()
    }

    pub(super) fn request(&self, method: &str, path: &str, body: &Value) -> Result<Value, Value> {
        let body = if method == "POST" { body.to_string() } else { String::new() };
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        // The driver ignores `Connection: close`, so read exactly the content length.
        let mut response = BufReader::new(stream);
        let head = read_head(&mut response);
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().unwrap())
        });
        let mut body = vec![0; length.unwrap()];
        response.read_exact(&mut body).unwrap();
        let value = serde_json::from_slice::<Value>(&body).unwrap()["value"].take();
        if head.starts_with("HTTP/1.1 200") { Ok(value) } else { Err(value) }
    }
}

fn read_head(response: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(response.read_line(&mut head).unwrap(), 0, "the peer disconnected: {head}");
    }
    head
}

/// Starts the driver, and returns its port.
fn spawn(command: &mut Command, home: &Path) -> (Child, u16) {
    let printed = home.join("driver.out");
    command.arg("--port=0").stdin(Stdio::null()).stderr(Stdio::null());
    let process = command.stdout(File::create(&printed).unwrap()).spawn().unwrap();
    let port = until("the driver listens", || {
        let text = fs::read_to_string(&printed).ok()?;
        let (_, rest) = text.split_once("successfully on port ")?;
        rest.split_once('.')?.0.parse().ok()
    });
    (process, port)
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Owner::Run(claim) = &self.owner
            && !std::thread::panicking()
        {
            let idle = json!([self.port, self.session, self.profile]).to_string();
            return fs::write(claim.path.join(IDLE), idle).unwrap();
        }
        // Close the browser, which would outlive the driver.
        if !self.session.is_empty() {
            drop(self.request("DELETE", &format!("/session/{}", self.session), &Value::Null));
        }
        if let Owner::Test { process, .. } = &mut self.owner {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
