//! A mock HTTP server that responds through a handler and records every request.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// A recorded request.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    /// The HTTP method.
    pub method: String,
    /// Includes the query string.
    pub path: String,
    /// Names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The request body.
    pub body: String,
}

/// A status, headers and a body.
pub type MockResponse = (u16, Vec<(&'static str, String)>, String);

type Handler = dyn Fn(&RecordedRequest) -> MockResponse + Send + Sync;

/// A 200 response with this body.
pub fn ok(body: &str) -> MockResponse {
    (200, Vec::new(), body.to_owned())
}

/// A mock HTTP server on a free loopback port.
#[derive(Debug)]
pub struct Site {
    /// The address that it listens on.
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
}

impl Site {
    /// Starts a server that responds through `handler`.
    ///
    /// # Panics
    ///
    /// If no port is free.
    pub fn start(
        handler: impl Fn(&RecordedRequest) -> MockResponse + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let requests = Arc::default();
        let (handler, kept): (Arc<Handler>, _) = (Arc::new(handler), Arc::clone(&requests));
        // The thread ends with the test process.
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (handler, requests) = (Arc::clone(&handler), Arc::clone(&kept));
                thread::spawn(move || serve(&stream.expect("a connection"), &*handler, &requests));
            }
        });
        Self { address, requests }
    }

    /// The requests received so far, oldest first.
    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The number of requests with this method and path.
    pub fn count(&self, method: &str, path: &str) -> usize {
        let is_match =
            |request: &&RecordedRequest| request.method == method && request.path == path;
        self.requests().iter().filter(is_match).count()
    }

    /// The URL of a path on this server.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

fn serve(stream: &TcpStream, handler: &Handler, requests: &Mutex<Vec<RecordedRequest>>) {
    // Ignore connections that send no request.
    let Some(request) = read(&mut BufReader::new(stream)) else { return };
    requests.lock().unwrap_or_else(PoisonError::into_inner).push(request.clone());
    let (status, headers, body) = handler(&request);
    let mut head = format!("HTTP/1.1 {status} As-Told\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    let mut stream = stream;
    // Some tests kill the client before the response.
    drop(stream.write_all(format!("{head}connection: close\r\n\r\n{body}").as_bytes()));
}

fn read(stream: &mut impl BufRead) -> Option<RecordedRequest> {
    let mut line = String::new();
    stream.read_line(&mut line).ok()?;
    let mut words = line.split_whitespace();
    let (method, path) = (words.next()?.to_owned(), words.next()?.to_owned());
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let bytes = headers.get("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut body = vec![0; bytes];
    stream.read_exact(&mut body).ok()?;
    let body = String::from_utf8(body).ok()?;
    Some(RecordedRequest { method, path, headers, body })
}
