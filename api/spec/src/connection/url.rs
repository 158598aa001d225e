//! Finds the credentials in a connection's URL.
//!
//! JDBC URLs follow no common grammar, so the text is edited in place and never normalized. A URL
//! in which the end of a password is uncertain is refused, because the rest is stored in clear.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate_model::Endpoint;

use super::Credentials;

/// Replaces a credential in a stored URL.
pub const HIDDEN: &str = "***";

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

const AMBIGUOUS: &str = "the URL is invalid or ambiguous; pass the password separately, or \
                         percent-encode characters such as @ / ? # & and spaces";

/// An option holds a credential if its name contains one of these.
const SENSITIVE: [&str; 10] = [
    "passw",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "credential",
    "signature",
    "apikey",
    "accesskey",
    "privatekey",
];

const PUBLIC_KEYS: [&str; 7] = ["ssl", "tls", "public", "host", "primary", "partition", "sort"];

/// The parts of a URL. A missing part is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts<'u> {
    /// The text before the first colon.
    pub scheme: &'u str,
    /// The host, without the brackets of an IPv6 address.
    pub host: &'u str,
    /// The port.
    pub port: &'u str,
    /// The path and the options.
    pub rest: &'u str,
}

impl<'u> Parts<'u> {
    /// Splits a URL that has no user. Of several hosts, the first is returned.
    #[must_use]
    pub fn of(url: &'u str) -> Self {
        let (scheme, after) = url.split_once(':').unwrap_or_default();
        let Some((start, end)) = authority(url).filter(|_| scheme != "sqlite") else {
            return Self { scheme, host: "", port: "", rest: after };
        };
        let first = url[start..end].split(',').next().unwrap_or_default();
        let split = first.rsplit_once(':').filter(|_| !first.ends_with(']'));
        let (host, port) = split.unwrap_or((first, ""));
        Self { scheme, host: host.trim_matches(['[', ']']), port, rest: &url[end..] }
    }
}

/// Percent-encodes all but the unreserved characters.
#[must_use]
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Decodes percent-encoded UTF-8.
///
/// # Errors
///
/// If the result is not UTF-8.
pub fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8().map(String::from);
    decoded.map_err(|_| "the URL has an invalid percent-encoding; write % as %25".to_owned())
}

/// Returns the byte range of `USER:PASSWORD@HOST:PORT`.
fn authority(url: &str) -> Option<(usize, usize)> {
    let start = url.find("//").filter(|&at| !url[..at].contains(['/', '?', ';', '=']))? + 2;
    let ends: &[char] = if url.starts_with("jdbc:") { &['/', '?', ';'] } else { &['/', '?'] };
    Some((start, url[start..].find(ends).map_or(url.len(), |at| start + at)))
}

fn set_once(field: &mut Option<String>, what: &str, value: String) -> Result<(), String> {
    if value.is_empty() {
        return Ok(());
    } else if value == HIDDEN {
        return Err(format!("the {what} in the URL is {HIDDEN}; enter the real one"));
    } else if field.as_ref().is_some_and(|other| *other != value) {
        return Err(format!("the {what} is given twice; remove it from the URL"));
    }
    *field = Some(value);
    Ok(())
}

/// Moves the user and all credentials out of the URL.
pub(super) fn take_credentials(to: &mut Endpoint, taken: &mut Credentials) -> Result<(), String> {
    let (scheme, rest) = to.url.split_once(':').unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c));
    let is_complete = match scheme.as_str() {
        "sqlite" => !rest.is_empty(),
        "jdbc" => rest.contains(':'),
        _ => rest.starts_with("//"),
    };
    if !is_scheme || !is_complete {
        return Err("expected a URL such as postgres://USER@HOST/DATABASE, sqlite:/PATH, \
                    jdbc:hive2://HOST:PORT, https://HOST, ssh://USER@HOST or s3://BUCKET"
            .to_owned());
    }
    to.url = format!("{scheme}:{rest}");
    match scheme.as_str() {
        "sqlite" => return Ok(()),
        "jdbc" => take_words(to, taken)?,
        _ if to.url.contains([' ', '#']) => return Err(AMBIGUOUS.to_owned()),
        _ => {}
    }
    if to.url.starts_with("jdbc:oracle:") {
        take_oracle_login(to, taken)?;
    } else {
        take_login(to, taken)?;
    }
    take_options(to, taken)
}

/// Reads the words that may follow a JDBC URL, such as `jars=/opt/lib`.
fn take_words(to: &mut Endpoint, taken: &mut Credentials) -> Result<(), String> {
    while let Some((before, word)) = to.url.rsplit_once(' ') {
        // The space may follow the separator of the driver's own options.
        match word.split_once('=').filter(|_| !before.ends_with(';') || !word.contains(';')) {
            Some(("user", value)) => set_once(&mut to.user, "user", decode(value)?)?,
            Some(("password", value)) => set_once(&mut taken.password, "password", decode(value)?)?,
            Some(("driver", value)) => set_once(&mut to.driver, "driver", decode(value)?)?,
            Some(("jars", value)) => to.jars.extend(decode(value)?.split(':').map(str::to_owned)),
            Some((key @ "connect_timeout", value)) => {
                to.options.insert(key.to_owned(), value.to_owned());
            }
            _ => break,
        }
        to.url = before.trim_end().to_owned();
    }
    Ok(())
}

/// Reads `jdbc:oracle:thin:USER/PASSWORD@...`.
fn take_oracle_login(to: &mut Endpoint, taken: &mut Credentials) -> Result<(), String> {
    let rest = to.url.splitn(4, ':').nth(3).unwrap_or_default();
    // `/@ALIAS` takes the login from a wallet.
    if rest.starts_with('@') || rest.starts_with("/@") {
        return Ok(());
    }
    let (login, _) = rest.rsplit_once('@').ok_or(AMBIGUOUS)?;
    let (user, password) = login.split_once('/').unwrap_or((login, ""));
    let unquoted = password.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    set_once(&mut to.user, "user", user.to_owned())?;
    set_once(&mut taken.password, "password", unquoted.unwrap_or(password).to_owned())?;
    let start = to.url.len() - rest.len();
    let end = start + login.len();
    to.url.replace_range(start..end, "");
    Ok(())
}

/// Reads `//USER:PASSWORD@`.
fn take_login(to: &mut Endpoint, taken: &mut Credentials) -> Result<(), String> {
    let Some((start, end)) = authority(&to.url) else { return Ok(()) };
    let is_jdbc = to.url.starts_with("jdbc:");
    // A later `@` suggests a password with a slash. A JDBC option may hold a Kerberos principal.
    let before_at = to.url[end..].split_once('@').map(|(before, _)| before);
    if before_at.is_some_and(|before| !is_jdbc || !before.contains('=')) {
        return Err(AMBIGUOUS.to_owned());
    }
    if let Some((login, _)) = to.url[start..end].rsplit_once('@') {
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        if user.contains('=') {
            return Err(AMBIGUOUS.to_owned());
        }
        set_once(&mut to.user, "user", decode(user)?)?;
        set_once(&mut taken.password, "password", decode(password)?)?;
        let last = start + login.len();
        to.url.replace_range(start..=last, "");
    }
    let Parts { host, port, .. } = Parts::of(&to.url);
    // MySQL's driver also has hosts in parentheses.
    let is_port = port.is_empty() || port.parse::<u16>().is_ok() || (is_jdbc && host.contains('('));
    if is_port { Ok(()) } else { Err(AMBIGUOUS.to_owned()) }
}

pub(super) fn is_sensitive(key: &str, value: &str) -> bool {
    let key = key.replace(['-', '_', '.'], "").to_ascii_lowercase();
    let is_flag = value.is_empty() || value.to_ascii_lowercase().parse::<bool>().is_ok();
    !is_flag
        && (SENSITIVE.iter().any(|word| key.contains(word))
            || matches!(key.as_str(), "sig" | "pass" | "code" | "appid" | "odbcconnect")
            // Other values name a file, as in `sslkey`, or a column.
            || key.ends_with("key") && !PUBLIC_KEYS.iter().any(|word| key.contains(word)))
}

/// Returns the length of the value at the start of `text`, given the character before its key.
fn value_length(text: &str, separator: Option<char>) -> usize {
    let ends: &[char] = match separator {
        Some('?' | '&') => &['&'],
        Some(',' | '(') => &[',', ')'],
        _ => &[';'],
    };
    // SQL Server quotes a value with braces, and doubles a closing brace inside it.
    let quoted = text.starts_with('{').then(|| text.replace("}}", "..").find('}'));
    let from = quoted.map_or(0, |close| close.unwrap_or(text.len()));
    text[from..].find(ends).map_or(text.len(), |at| from + at)
}

/// Returns the value of `user` or `password` as the driver would read it, if that is certain.
fn login_value(url: &str, value: &str, separator: Option<char>) -> Option<String> {
    let is_decoded = ["postgres", "mysql", "mariadb", "jdbc:postgresql:", "jdbc:mysql:"];
    let is_plain = url.starts_with("jdbc:") && !value.contains(|c| "%+{;?# \"'".contains(c));
    match separator {
        Some('?' | '&') if is_decoded.iter().any(|start| url.starts_with(start)) => {
            decode(&value.replace('+', " ")).ok()
        }
        Some('?' | '&' | ';') if is_plain => Some(value.to_owned()),
        _ => None,
    }
}

/// Takes the options `user` and `password`, and hides the other credentials in place.
fn take_options(to: &mut Endpoint, taken: &mut Credentials) -> Result<(), String> {
    let url = std::mem::take(&mut to.url);
    let mut rest = url.as_str();
    while let Some((before, after)) = rest.split_once('=') {
        to.url.push_str(before);
        let in_key = |c: char| c.is_ascii_alphanumeric() || "-_. ".contains(c);
        let start = to.url.trim_end_matches(in_key).len();
        let (separator, key) = (to.url[..start].chars().last(), to.url[start..].to_owned());
        let (value, next) = after.split_at(value_length(after, separator));
        let is_secret = is_sensitive(&key, value) && value != HIDDEN;
        // An option without a value is probably the rest of the password.
        let following = next.strip_prefix(['&', ';']).and_then(|it| it.split(['&', ';']).next());
        if is_secret && following.is_some_and(|it| !it.is_empty() && !it.contains('=')) {
            return Err(AMBIGUOUS.to_owned());
        }
        let login = login_value(&url, value, separator).filter(|_| value != HIDDEN);
        if let Some(login) = login.filter(|_| key == "user" || key == "password") {
            set_once(if key == "user" { &mut to.user } else { &mut taken.password }, &key, login)?;
            to.url.truncate(start - usize::from(next.is_empty()));
            rest = next.get(1..).unwrap_or_default();
        } else if is_secret {
            taken.hidden.push(value.to_owned());
            to.url.extend(["=", HIDDEN]);
            rest = next;
        } else {
            to.url.push('=');
            rest = after;
        }
    }
    to.url.push_str(rest);
    if !taken.is_empty() && to.url.matches(HIDDEN).count() != taken.hidden.len() {
        return Err(format!("the URL contains {HIDDEN}; enter all of its credentials again"));
    }
    Ok(())
}
