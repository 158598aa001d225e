//! A minimal W3C `WebDriver` client for a headless browser. Each step is one JSON request.

mod driver;

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use self::driver::Driver;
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

const CONTRAST: &str = include_str!("../contrast.js");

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

/// A page in a browser context of its own, which starts without cookies, storage or cache.
#[derive(Debug)]
pub struct Browser {
    driver: Driver,
    /// The blank window that keeps the browser open between tests.
    first_window: Value,
    context: Value,
}

impl Browser {
    /// Opens a page. Reports a skip and returns `None` if no browser is installed.
    pub fn start() -> Option<Self> {
        if Command::new("chromedriver").arg("--version").output().is_err() {
            return missing("chromedriver (Debian: chromium and chromium-driver)");
        }
        let driver = Driver::take();
        let path = format!("/session/{}/window", driver.session);
        let first_window = driver.request("GET", &path, &Value::Null).unwrap();
        let context = driver.command_browser("Target.createBrowserContext", &json!({}));
        let mut page = context.clone();
        page["url"] = "about:blank".into();
        let page = driver.command_browser("Target.createTarget", &page);
        let browser = Self { driver, first_window, context };
        browser.post("window", &json!({"handle": page["targetId"]}));
        Some(browser)
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.driver.request(method, path, body);
        response.unwrap_or_else(|error| panic!("{method} {path} {body}: {error}"))
    }

    fn post(&self, what: &str, body: &Value) -> Value {
        self.request("POST", &format!("/session/{}/{what}", self.driver.session), body)
    }

    /// Opens a URL and waits until the page has loaded.
    pub fn open(&self, url: &str) {
        self.post("url", &json!({ "url": url }));
    }

    /// The current URL.
    pub fn url(&self) -> String {
        let url =
            self.request("GET", &format!("/session/{}/url", self.driver.session), &Value::Null);
        url.as_str().unwrap().to_owned()
    }

    /// Waits for the first element that matches a selector.
    fn element(&self, css: &str) -> String {
        let body = json!({"using": "css selector", "value": css});
        let path = format!("/session/{}/element", self.driver.session);
        let deadline = Instant::now() + SOON;
        loop {
            match self.driver.request("POST", &path, &body) {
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
            let path =
                format!("/session/{}/element/{}/text", self.driver.session, self.element(css));
            self.driver.request("GET", &path, &Value::Null).ok()?.as_str().map(str::to_owned)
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
        let path = format!("/session/{}/screenshot", self.driver.session);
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
        // After a failure, the driver closes the whole browser.
        if std::thread::panicking() {
            return;
        }
        // The driver would apply these to the next page too.
        let throttle = format!("/session/{}/chromium/network_conditions", self.driver.session);
        self.request("DELETE", &throttle, &Value::Null);
        self.post("window", &json!({"handle": self.first_window}));
        self.driver.command_browser("Target.disposeBrowserContext", &self.context);
    }
}
