//! Sign-in with a password, and through a real OpenID Connect provider.

use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_test_support::environment::tools;
use quorate_test_support::skip::{missing, skipped};
use serde_json::json;

use crate::browser::{Browser, ENTER};
use crate::user::{Running, Server, User, until};

const SETTINGS: &str = r#"
issuer = "ISSUER"
client_id = "quorate"
client_secret = "s3cret: +/%"
console_url = "CONSOLE"
groups.admins = { role = "admin" }
groups.sales = { role = "operator", readable = ["sales-*"] }
"#;

/// Starts the provider, and returns the path of the settings for it.
pub(crate) fn start_provider(user: &User, console: &str) -> Option<(Running, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let prefix = tools().join("node");
    if !prefix.join("node_modules/oidc-provider").exists() {
        return missing(
            "oidc-provider (npm install --prefix target/tools/node oidc-provider@9.17.0)",
        );
    }
    let printed = user.home.path().join("provider.out");
    let mut command = Command::new("node");
    command.arg(root.join("tests/console/provider.mjs")).arg(prefix);
    command.arg(format!("{console}/sign-in/oidc/callback")).stderr(Stdio::null());
    let child = command.stdout(File::create(&printed).unwrap()).spawn().unwrap();
    let provider = Running { child, streams: None };
    let issuer = line_after(&printed, "issuer ");
    let file =
        user.file("oidc.toml", &SETTINGS.replace("ISSUER", &issuer).replace("CONSOLE", console));
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    Some((provider, file))
}

/// Waits for a complete line that starts with `prefix`, and returns the rest of it.
pub(crate) fn line_after(file: &Path, prefix: &str) -> String {
    until(prefix, || {
        let text = fs::read_to_string(file).ok()?;
        let mut lines = text.split_inclusive('\n');
        lines.find_map(|line| Some(line.strip_prefix(prefix)?.strip_suffix('\n')?.to_owned()))
    })
}

/// Starts a node and waits until it accepts its own token.
fn start_node(user: &User, name: &str, address: &str, flags: &str) -> Running {
    let folder = user.home.path().join(name).display().to_string();
    let node = user
        .spawn(&format!("quorate server --no-worker --listen {address} --data {folder} {flags}"));
    let probe = format!("quorate --address {address} --token @{folder}/admin.token user ls");
    until("the node serves", || (user.run(&probe).code == Some(0)).then_some(()));
    node
}

/// Opens `url` as a new visitor, follows it to the provider and signs in there.
pub(crate) fn sign_in_at_provider(browser: &Browser, url: &str, name: &str) {
    browser.command("Network.clearBrowserCookies", &json!({}));
    browser.open(url);
    if browser.value("!!document.querySelector('#oidc')") == true {
        browser.click("#oidc");
    }
    browser.type_text("input[name='login']", &format!("{name}{ENTER}"));
}

/// Returns the row of the audit page that names `who`. It need not be the first, because a summary
/// of refused requests can arrive at any time.
pub(crate) fn audit_row(browser: &Browser, who: &str) -> String {
    let rows = "[...document.querySelectorAll('tbody tr')].map(row => row.innerText)";
    let row = format!("{rows}.find(text => text.includes('{who}'))");
    until(who, || browser.value(&row).as_str().map(str::to_owned))
}

#[test]
fn console_and_cli_sign_in_through_a_provider() {
    let Some(browser) = Browser::start() else { return skipped() };
    let mut user = User::new();
    // The provider must know the console's address before the nodes start.
    let [first, second] = [(); 2]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|reserved| reserved.local_addr().unwrap().to_string());
    let console = format!("http://{first}");
    let Some((_provider, file)) = start_provider(&user, &console) else { return skipped() };
    let _first = start_node(&user, "first", &first, &format!("--oidc {file}"));
    let key = user.home.path().join("first/cluster.key");
    let flags = format!("--oidc {file} --join {first} --cluster-key {}", key.display());
    let _second = start_node(&user, "second", &second, &flags);

    sign_in_at_provider(&browser, &format!("{console}/runs"), "eve");
    assert!(browser.text(".fault").contains("\"eve@example.com\" is in no group"));
    assert!(browser.text(".fault").contains("the claim \"groups\" lists \"guests\""));
    let refusal = "access_denied: <b>not assigned</b>";
    sign_in_at_provider(&browser, &format!("{console}/runs"), "blocked");
    assert!(browser.text(".fault").contains(refusal));

    // The sign-in starts on the second node, and its callback reaches the first.
    sign_in_at_provider(&browser, &format!("http://{second}/sign-in/oidc?back=/audit"), "root");
    browser.until("document.querySelector('h1')?.innerText == 'Audit'");
    assert_eq!(browser.url(), format!("{console}/audit"));
    let row = audit_row(&browser, "oidc:root@example.com");
    assert!(row.contains("sign-in"), "{row}");

    user.address = format!("http://{second}");
    let login = format!("quorate login prod {} --oidc", user.address);
    let (mut refused, said) = user.spawn_with_stderr_file(&login);
    sign_in_at_provider(&browser, &line_after(&said, "  "), "blocked");
    assert_eq!(refused.status().code(), Some(8));
    assert!(fs::read_to_string(&said).unwrap().contains(refusal));
    let (mut login, said) = user.spawn_with_stderr_file(&login);
    sign_in_at_provider(&browser, &line_after(&said, "  "), "ann");
    assert!(login.status().success(), "{}", fs::read_to_string(&said).unwrap());
    let me = user.run("quorate --context prod whoami").exits(0);
    me.prints("oidc:ann@example.com").prints("operator").prints("sales-*").prints("sales,finance");
    user.run("quorate --context prod user ls").exits(8);
    user.run("quorate logout prod").exits(0);
    let own = user.home.path().join("second/admin.token");
    let left = user.run(&format!("quorate --token @{} session ls", own.display())).exits(0);
    assert!(!left.prints("oidc:root@example.com").out.contains("ann@"));
}

#[test]
fn admin_creates_a_user_who_signs_in_and_changes_the_password() {
    let Some(browser) = Browser::start() else { return skipped() };
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    let sign_in = |password: &str| {
        browser.type_text("#password [name='user']", "ann");
        browser.type_text("#password [name='password']", &format!("{password}{ENTER}"));
    };
    browser.open(&format!("{}/users", server.url));
    browser.type_text("input[name='token']", &format!("{admin}{ENTER}"));
    browser.type_text("[id='/users'] [name='name']", "ann");
    browser.type_text("[id='/users'] [name='password']", &format!("first long password{ENTER}"));
    browser.click("[id='/users/ann/update'] summary");
    browser.type_text("[id='/users/ann/update'] [name='groups']", "finance");
    browser.click("[id='/users/ann/update'] button");
    browser.until("document.querySelector('#user-ann')?.innerText.includes('finance')");
    let mut low_contrast = browser.check_both_themes("users");
    browser.click("form[action='/sign-out'] button");

    sign_in("not the password");
    assert_eq!(browser.text(".fault"), "wrong user name or password");
    low_contrast.extend(browser.check_both_themes("sign-in"));
    sign_in("first long password");
    browser.click(".me a");
    browser.type_text("[name='current_password']", "first long password");
    low_contrast.extend(browser.check_both_themes("account"));
    browser.type_text("[name='password']", "second long password");
    browser.type_text("[name='repeated']", &format!("second long password{ENTER}"));
    sign_in("second long password");
    assert!(browser.text(".me").contains("user:ann"));
    assert_eq!(low_contrast, [""; 0]);
}
