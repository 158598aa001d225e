//! A minimal W3C `WebDriver` client for a headless browser. Each step is one JSON request.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::skip::missing;
use crate::user::until;

/// Measures the largest contentful paint and the layout shift. Shifts are observed first, so they
/// are delivered before the paint.
const PAINTED: &str = "new Promise(resolve => { \
     let moved = 0; \
     const observe = (type, handle) => new PerformanceObserver(list => handle(list.getEntries())) \
     .observe({type, buffered: true}); \
     observe('layout-shift', all => all.forEach(one => moved += one.value)); \
     observe('largest-contentful-paint', all => resolve([all.at(-1).startTime, moved])) \
     })";

const CONTRAST: &str = include_str!("contrast.js");

/// Timeout for a page to reach an expected state.
const SOON: Duration = Duration::from_secs(30);

/// How often to poll a page.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The JSON key that identifies an element reference.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The protocol's codes for special keys.
pub const TAB: &str = "\u{e004}";
pub const ENTER: &str = "\u{e007}";

/// The most Tab presses that reaching an element may take.
const TABS_MAX: usize = 60;

/// Whether the focused element is on screen and has a visible outline.
const FOCUS_VISIBLE: &str = "(at => { \
     const {left, right, top, bottom} = at.getBoundingClientRect(); \
     return at != document.body && getComputedStyle(at).outlineStyle != 'none' \
     && right > 0 && bottom > 0 && left < innerWidth && top < innerHeight \
     })(document.activeElement)";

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

/// A browser with one page open. Closed when dropped.
#[derive(Debug)]
pub struct Browser {
    driver: Child,
    port: u16,
    session: String,
    _home: tempfile::TempDir,
}

impl Browser {
    /// Starts a browser. Reports a skip and returns `None` if none is installed.
    pub fn start() -> Option<Self> {
        if Command::new("chromedriver").arg("--version").output().is_err() {
            return missing("chromedriver (Debian: chromium and chromium-driver)");
        }
        let home = tempfile::tempdir().unwrap();
        let printed = home.path().join("driver.out");
        let mut command = Command::new("chromedriver");
        let out = File::create(&printed).unwrap();
        let driver = command.arg("--port=0").stdout(out).stderr(Stdio::null()).spawn().unwrap();
        let port = until("the driver listens", || {
            let text = std::fs::read_to_string(&printed).ok()?;
            let (_, rest) = text.split_once("successfully on port ")?;
            rest.split_once('.')?.0.parse().ok()
        });
        let profile = format!("--user-data-dir={}", home.path().join("profile").display());
        let mut browser = Self { driver, port, session: String::new(), _home: home };
        let flags: Vec<&str> = FLAGS.into_iter().chain([profile.as_str()]).collect();
        let wanted = json!({"alwaysMatch": {"goog:chromeOptions": {"args": flags}}});
        let session = browser.request("POST", "/session", &json!({ "capabilities": wanted }));
        session["sessionId"].as_str().unwrap().clone_into(&mut browser.session);
        Some(browser)
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.try_request(method, path, body);
        response.unwrap_or_else(|error| panic!("{method} {path} {body}: {error}"))
    }

    fn try_request(&self, method: &str, path: &str, body: &Value) -> Result<Value, Value> {
        let body = if method == "POST" { body.to_string() } else { String::new() };
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        // The driver ignores `Connection: close`, so read exactly the content length.
        let (mut response, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(
                response.read_line(&mut head).unwrap(),
                0,
                "the driver disconnected: {head}"
            );
        }
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().unwrap())
        });
        let mut body = vec![0; length.unwrap()];
        response.read_exact(&mut body).unwrap();
        let value = serde_json::from_slice::<Value>(&body).unwrap()["value"].take();
        if head.starts_with("HTTP/1.1 200") { Ok(value) } else { Err(value) }
    }

    fn post(&self, what: &str, body: &Value) -> Value {
        self.request("POST", &format!("/session/{}/{what}", self.session), body)
    }

    /// Opens a URL and waits until the page has loaded.
    pub fn open(&self, url: &str) {
        self.post("url", &json!({ "url": url }));
    }

    /// The current URL.
    pub fn url(&self) -> String {
        let url = self.request("GET", &format!("/session/{}/url", self.session), &Value::Null);
        url.as_str().unwrap().to_owned()
    }

    /// Waits for the first element that matches a selector.
    fn element(&self, css: &str) -> String {
        let body = json!({"using": "css selector", "value": css});
        let path = format!("/session/{}/element", self.session);
        let deadline = Instant::now() + SOON;
        loop {
            match self.try_request("POST", &path, &body) {
                Ok(found) => return found[ELEMENT].as_str().unwrap().to_owned(),
                Err(error) => assert!(Instant::now() < deadline, "{css}: {error}"),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn click(&self, css: &str) {
        self.post(&format!("element/{}/click", self.element(css)), &json!({}));
    }

    /// Types into an element. Use `body` for keyboard shortcuts.
    pub fn type_text(&self, css: &str, text: &str) {
        self.post(&format!("element/{}/value", self.element(css)), &json!({ "text": text }));
    }

    /// Presses a key, wherever the focus is.
    pub fn presses(&self, key: &str) {
        let steps = ["keyDown", "keyUp"].map(|step| json!({"type": step, "value": key}));
        let keyboard = json!({"type": "key", "id": "keyboard", "actions": steps});
        self.post("actions", &json!({ "actions": [keyboard] }));
    }

    /// Presses Tab until an element has the focus. The focus must be visible at every step.
    #[track_caller]
    pub fn tabs_to(&self, css: &str) {
        for _ in 0..TABS_MAX {
            self.presses(TAB);
            // The body has the focus on a new page and after the last element.
            if self.value("document.activeElement == document.body") == true {
                continue;
            }
            let at = || self.value("document.activeElement.outerHTML");
            assert_eq!(self.value(FOCUS_VISIBLE), true, "the focus is not visible: {}", at());
            if self.value(&format!("document.activeElement.matches({css:?})")) == true {
                return;
            }
        }
        panic!("{css} not reached within {TABS_MAX} Tab presses at {}", self.url());
    }

    /// Throttles the network to Chromium's "regular 4G" preset.
    pub fn throttle_to_4g(&self) {
        let bytes_per_second = 4 * 1_024 * 1_024 / 8;
        let network = json!({
            "offline": false,
            "latency": 20,
            "download_throughput": bytes_per_second,
            "upload_throughput": bytes_per_second,
        });
        self.post("chromium/network_conditions", &json!({ "network_conditions": network }));
    }

    /// The text of an element. Retries if the page navigates in between.
    pub fn text(&self, css: &str) -> String {
        until(css, || {
            let path = format!("/session/{}/element/{}/text", self.session, self.element(css));
            self.try_request("GET", &path, &Value::Null).ok()?.as_str().map(str::to_owned)
        })
    }

    /// The largest contentful paint in milliseconds and the cumulative layout shift, as Web Vitals
    /// defines them.
    pub fn painted(&self) -> (f64, f64) {
        let seen = self.value(PAINTED);
        (seen[0].as_f64().unwrap(), seen[1].as_f64().unwrap())
    }

    /// Evaluates a JavaScript expression on the page.
    pub fn value(&self, js: &str) -> Value {
        self.post("execute/sync", &json!({"script": format!("return {js}"), "args": []}))
    }

    /// Waits until an expression is true, across navigations.
    #[track_caller]
    pub fn until(&self, js: &str) {
        let deadline = Instant::now() + SOON;
        while self.value(js) != Value::Bool(true) {
            let page = || self.value("document.body.innerText");
            assert!(Instant::now() < deadline, "{js} stayed false at {}: {}", self.url(), page());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Checks the page in the light and dark themes and returns the text with too little contrast.
    /// Saves screenshots in `CI_ARTIFACTS` if it is set.
    pub fn check_both_themes(&self, name: &str) -> Vec<String> {
        let mut low_contrast = Vec::new();
        for (theme, background) in [("light", "rgb(250, 250, 248)"), ("dark", "rgb(18, 19, 21)")] {
            let prefers = json!([{"name": "prefers-color-scheme", "value": theme}]);
            self.command("Emulation.setEmulatedMedia", &json!({ "features": prefers }));
            let seen = self.value("getComputedStyle(document.body).backgroundColor");
            assert_eq!(seen, background, "{name} is {theme}");
            let found = self.post("execute/sync", &json!({"script": CONTRAST, "args": []}));
            let found = found.as_array().unwrap().iter();
            low_contrast.extend(found.map(|text| format!("{name}, {theme}: {text}")));
            self.screenshot(&format!("{name}-{theme}"));
        }
        low_contrast
    }

    /// Saves a screenshot in `CI_ARTIFACTS` if it is set.
    pub fn screenshot(&self, name: &str) {
        let Some(folder) = &std::env::var_os("CI_ARTIFACTS").map(PathBuf::from) else { return };
        let path = format!("/session/{}/screenshot", self.session);
        let picture = self.request("GET", &path, &Value::Null);
        let picture = BASE64_STANDARD.decode(picture.as_str().unwrap()).unwrap();
        std::fs::create_dir_all(folder).unwrap();
        std::fs::write(folder.join(format!("{name}.png")), picture).unwrap();
    }

    /// Sends a Chrome `DevTools` Protocol command.
    pub fn command(&self, name: &str, params: &Value) {
        self.post("goog/cdp/execute", &json!({"cmd": name, "params": params}));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Close the browser, which would outlive the driver.
        if !self.session.is_empty() {
            drop(self.try_request("DELETE", &format!("/session/{}", self.session), &Value::Null));
        }
        drop(self.driver.kill());
        drop(self.driver.wait());
    }
}
