//! A minimal HTTP/1.1 client. It leaves the CPU to the servers and never retries by itself.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::report::median;
use crate::works::Result;

/// Timeout for one response.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A connection that is kept open between requests.
#[derive(Debug)]
pub(crate) struct Connection {
    address: String,
    stream: BufReader<TcpStream>,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Result<Self> {
        let failed = |error| format!("could not connect to {address}: {error}");
        let stream = TcpStream::connect(address).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        Ok(Self { address: address.to_owned(), stream: BufReader::new(stream) })
    }

    /// Returns the status and the body. Each line of `headers` must end with CRLF.
    pub(crate) async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<(u16, String)> {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n{headers}\r\n{body}",
            self.address,
            body.len()
        );
        let response = tokio::time::timeout(TIMEOUT, self.exchange(&request)).await;
        let response = response.map_err(|_| format!("{method} {path} timed out"))?;
        response.map_err(|error| format!("{method} {path}: {error}"))
    }

    async fn exchange(&mut self, request: &str) -> io::Result<(u16, String)> {
        let invalid = || io::Error::other("the response is not valid HTTP");
        self.stream.write_all(request.as_bytes()).await?;
        let mut line = String::new();
        self.read_line(&mut line).await?;
        let status = line.get(9..12).and_then(|code| code.parse().ok()).ok_or_else(invalid)?;
        let (mut length, mut is_chunked) = (0, false);
        loop {
            self.read_line(&mut line).await?;
            let Some((name, value)) = line.split_once(':') else {
                break;
            };
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().map_err(|_| invalid())?;
            }
            is_chunked |= name.eq_ignore_ascii_case("transfer-encoding");
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        while is_chunked {
            self.read_line(&mut line).await?;
            let size = usize::from_str_radix(line.trim(), 16).map_err(|_| invalid())?;
            let start = body.len();
            body.resize(start + size, 0);
            self.stream.read_exact(&mut body[start..]).await?;
            self.read_line(&mut line).await?;
            is_chunked = size > 0;
        }
        Ok((status, String::from_utf8(body).map_err(|_| invalid())?))
    }

    async fn read_line(&mut self, line: &mut String) -> io::Result<()> {
        line.clear();
        match self.stream.read_line(line).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// Sends one request on a new connection. Returns the body, or fails unless the status is 200 or 201.
pub(crate) async fn call(address: &str, method: &str, path: &str, body: &str) -> Result<String> {
    match Connection::open(address).await?.send(method, path, "", body).await? {
        (200 | 201, body) => Ok(body),
        (status, body) => Err(format!("{method} {path} returned {status}: {body:.300}")),
    }
}

/// Like [`call`], for a GET.
pub(crate) async fn get(address: &str, path: &str) -> Result<String> {
    call(address, "GET", path, "").await
}

/// The median time of `count` complete GET requests, in milliseconds.
pub(crate) async fn get_ms(address: &str, path: &str, count: usize) -> Result<f64> {
    let mut took = Vec::new();
    for _ in 0..count {
        let begun = Instant::now();
        get(address, path).await?;
        took.push(begun.elapsed().as_secs_f64() * 1_000.0);
    }
    Ok(median(&mut took))
}

/// The value of a Prometheus metric that has no labels.
pub(crate) async fn metric(address: &str, name: &str) -> Result<f64> {
    metric_in(&get(address, "/metrics").await?, name).map_err(|error| format!("{address}: {error}"))
}

/// Like [`metric`], in the text of all metrics.
pub(crate) fn metric_in(all: &str, name: &str) -> Result<f64> {
    let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
    all.lines().find_map(value).ok_or_else(|| format!("there is no metric {name}"))
}
