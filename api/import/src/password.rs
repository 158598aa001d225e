//! Finds passwords in commands and settings, so that secrets can replace them.
//!
//! A password is recognized by what precedes it. One that stands alone, such as a positional
//! argument, looks like any other word and is not found.

use std::collections::HashMap;
use std::ops::Range;

use crate::names::{self, Unique};
use crate::yaml::literal;

/// The finding for each replacement, because the search can be wrong.
pub(crate) const REPLACED: &str =
    "a secret replaces text that looks like a password; check that it is one";

/// Longer names and values are not examined, which keeps the search linear.
const WORD_BYTES_MAX: usize = 8192;

/// Programs with a short option for the password: the start of the program's name, the option, and
/// whether the value may be a separate word.
const OPTIONS: [(&str, &str, bool); 8] = [
    ("mysql", "-p", false),
    ("mariadb", "-p", false),
    ("mongo", "-p", true),
    ("sshpass", "-p", true),
    ("beeline", "-p", true),
    ("redis-cli", "-a", true),
    ("sqlcmd", "-P", true),
    ("ldap", "-w", true),
];

/// Programs whose arguments are paths, which may be named after the programs in [`OPTIONS`].
const FILE_TOOLS: [&str; 8] = ["cp", "find", "install", "ls", "mkdir", "rsync", "scp", "tar"];

/// Whether a variable, a header or an option with this name holds a credential.
pub(crate) fn is_sensitive(name: &str) -> bool {
    const ENDINGS: [&str; 11] = [
        "PASSWORD",
        "PASSWD",
        "PASSPHRASE",
        "SECRET",
        "TOKEN",
        "APIKEY",
        "ACCESSKEY",
        "SECRETKEY",
        "PRIVATEKEY",
        "SSHPASS",
        "AUTHORIZATION",
    ];
    let upper = name.to_ascii_uppercase().replace(['-', '.'], "_");
    let joined = upper.replace('_', "");
    let is_switch = ["NO_", "ASK_"].iter().any(|no| upper.trim_start_matches('_').starts_with(no))
        || joined == "ISPASS";
    // The variable `PWD` is the working directory.
    let is_short = ["_PASS", "_PWD"].iter().any(|end| upper.ends_with(end))
        || ["PASS", "COOKIE"].contains(&upper.as_str())
        || ["Pass", "Pwd"].iter().any(|end| name.ends_with(end))
        || name == "pwd";
    !is_switch && (is_short || ENDINGS.iter().any(|end| joined.ends_with(end)))
}

/// The byte ranges of the passwords in `text`, without their quotes, in order.
pub(crate) fn find(text: &str) -> Vec<Range<usize>> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let (mut found, mut at, mut command) = (Vec::new(), 0, Command::default());
    while let Some(skipped) = text[at..].find(is_word) {
        let start = at + skipped;
        let end = text[start..].find(|c| !is_word(c)).map_or(text.len(), |length| start + length);
        let program = command.advance(text, start..end);
        let value = in_url(text, end)
            .or_else(|| after_option(text, start..end, program))
            .or_else(|| after_name(text, start..end))
            .or_else(|| in_sql(text, start..end))
            .filter(|value| is_literal(text, value));
        at = value.as_ref().map_or(end, |value| value.end);
        found.extend(value);
    }
    found
}

/// The shell command that the search has reached.
#[derive(Default)]
struct Command<'t> {
    /// The program that decides what the options mean; empty if it is unknown.
    program: &'t str,
    /// The quote that was opened after the program's name.
    quote: Option<char>,
    /// The end of the last word.
    seen: usize,
}

impl<'t> Command<'t> {
    /// Moves on to a word, and returns the program.
    fn advance(&mut self, text: &'t str, word: Range<usize>) -> &'t str {
        let gap = text[self.seen..word.start].replace("\\\n", "");
        self.quote = quote_after(&gap, self.quote);
        self.seen = word.end;
        let has_separator = gap.contains([';', '|']) || gap.contains("&&");
        if gap.contains('\n') || (self.quote.is_none() && has_separator) {
            self.program = "";
        }
        let is_folder = text[word.end..].starts_with('/');
        // Scripts often keep the client's path in `$MYSQL`.
        let word =
            Some(&text[word]).filter(|word| !word.starts_with("MYSQL") || word.contains('_'));
        let word = word.unwrap_or("mysql");
        let is_client = word == "curl" || OPTIONS.iter().any(|(name, ..)| word.starts_with(name));
        let is_program = if is_client {
            !FILE_TOOLS.contains(&self.program)
        } else {
            self.program.is_empty() && FILE_TOOLS.contains(&word)
        };
        if matches!(word, "ssh" | "-exec") {
            // Another command follows. After `sshpass`, the `-p` of `ssh` is a port.
            self.program = "";
        } else if is_program && !is_folder {
            (self.program, self.quote) = (word, None);
        }
        self.program
    }
}

/// `SCHEME://USER:PASSWORD@HOST`
fn in_url(text: &str, scheme_end: usize) -> Option<Range<usize>> {
    let start = scheme_end + 3;
    let rest = window(text[scheme_end..].strip_prefix("://")?);
    let authority = rest.split(|c: char| c.is_whitespace() || "/'\"".contains(c)).next()?;
    let user = &authority[..authority.rfind('@')?];
    Some(start + user.find(':')? + 1..start + user.len())
}

/// `mysql -pPASSWORD`, or `curl -u USER:PASSWORD`.
fn after_option(text: &str, word: Range<usize>, program: &str) -> Option<Range<usize>> {
    let name = &text[word.clone()];
    let switches = ['f', 'i', 'k', 'L', 's', 'S', 'v'];
    let short =
        name.strip_prefix('-').and_then(|it| it.trim_start_matches(switches).strip_prefix('u'));
    let attached = if name == "--user" { Some("") } else { short };
    if let Some(attached) = attached.filter(|_| program == "curl") {
        let pair = value_at(text, after_blanks(text, word.end - attached.len()))?;
        return Some(pair.start + text[pair.clone()].find(':')? + 1..pair.end);
    }
    let (_, option, may_follow) = OPTIONS.iter().find(|(name, ..)| program.starts_with(name))?;
    name.strip_prefix(option)?;
    let start = word.start + option.len();
    value_at(text, if *may_follow { after_blanks(text, start) } else { start })
}

/// `NAME=PASSWORD`, `"NAME": "PASSWORD"`, `--NAME PASSWORD` or `NAME: Bearer PASSWORD`.
fn after_name(text: &str, word: Range<usize>) -> Option<Range<usize>> {
    let name = &text[word.clone()];
    if name.len() > 100 || !is_sensitive(name) {
        return None;
    }
    let (before, rest) = (&text[..word.start], &text[word.end..]);
    if let Some(value) = in_escaped_json(text, word.end) {
        return Some(value);
    }
    let quote = rest.chars().next().filter(|&c| is_quote(c) && before.ends_with(c));
    let sign = after_blanks(text, word.end + usize::from(quote.is_some()));
    let start = match text[sign..].chars().next()? {
        // `${NAME:-default}`, `$NAME:` and `NAME == x` assign nothing.
        _ if before.ends_with('$') || before.ends_with("${") => return None,
        _ if text[sign..].starts_with("==") => return None,
        '=' if sign == word.end => sign + 1,
        '=' | ':' => {
            let start = after_blanks(text, sign + 1);
            let is_header = name.contains('-') || name.eq_ignore_ascii_case("authorization");
            let starts_line = before.trim_end_matches([' ', '\t']).ends_with('\n');
            // Otherwise this is probably a sentence or an expression.
            if !(is_header || starts_line || text[start..].starts_with(is_quote)) {
                return None;
            }
            let is_scheme = |scheme: &&str| text[start..].starts_with(scheme);
            start + ["Bearer ", "Basic ", "token "].into_iter().find(is_scheme).map_or(0, str::len)
        }
        '-' => return None,
        _ if name.starts_with('-') && sign > word.end => sign,
        _ => return None,
    };
    // `a.token=b.token` is a join.
    let column = name.rsplit('.').next();
    let is_column = |value: &str| value.rsplit_once('.').is_some_and(|(_, it)| Some(it) == column);
    let mut value = value_at(text, start)?;
    if value.start == start {
        value.end = start + before_next_setting(&text[value.clone()]).len();
        if is_code(text, &word, &value) {
            return None;
        }
    }
    Some(value).filter(|value| !is_column(&text[value.clone()]))
}

/// Cuts `PASSWORD,host=a` at the comma.
fn before_next_setting(value: &str) -> &str {
    let is_setting = |&at: &usize| {
        let rest = value[at + 1..].trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '_');
        rest.starts_with('=') && rest.len() + 2 < value.len() - at
    };
    value.match_indices(',').map(|(at, _)| at).find(is_setting).map_or(value, |at| &value[..at])
}

/// Whether a value is a constant of a programming language, or a flag.
pub(crate) fn is_keyword(value: &str) -> bool {
    const WORDS: [&str; 9] = ["none", "null", "nil", "undefined", "true", "false", "?", "0", "1"];
    WORDS.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Whether an unquoted value is code, such as a constant or a variable of an embedded script.
fn is_code(text: &str, name: &Range<usize>, value: &Range<usize>) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (after, sign) = (&text[value.end..], &text[name.end..value.start]);
    let before =
        &text[text.floor_char_boundary(name.start.saturating_sub(WORD_BYTES_MAX))..name.start];
    let (name, value) = (&text[name.clone()], text[value.clone()].trim_end_matches([',', '}']));
    let is_path = value.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && value.chars().all(|c| is_word(c) || ".[]".contains(c));
    let root = value.split(['.', '[']).next().unwrap_or("");
    // A keyword argument follows `(` or `,`, outside the strings of that call.
    let is_argument = || {
        let mut depth = 0;
        let opens = |c: char| {
            depth += i32::from(c == ')') - i32::from(c == '(');
            depth < 0
        };
        before.trim_end().ends_with(['(', ','])
            && before.rfind(opens).is_some_and(|at| {
                before[..at].ends_with(is_word) && quote_after(&before[at..], None).is_none()
            })
    };
    let is_variable = || {
        let is_member = root != value && ["self", "os", "sys", "args"].contains(&root);
        let assigns = |line: &str| {
            line.trim_start().strip_prefix(root).is_some_and(|it| it.starts_with(" = "))
        };
        is_member
            || name.starts_with("self.")
            || (sign.contains("= ") && before.lines().any(assigns))
    };
    is_keyword(value)
        || value.strip_prefix(':') == Some(name)
        || (value.ends_with('[') && after.starts_with(is_quote))
        || (sign.starts_with(':') && value == "str")
        || (is_path && (is_argument() || is_variable()))
}

/// The rest of `\"NAME\": \"PASSWORD\"`, which is JSON inside double quotes.
fn in_escaped_json(text: &str, name_end: usize) -> Option<Range<usize>> {
    let rest = text[name_end..].strip_prefix("\\\"")?.trim_start_matches(' ').strip_prefix(':')?;
    let value = rest.trim_start_matches(' ').strip_prefix("\\\"")?;
    let start = text.len() - value.len();
    Some(start..start + window(value).find("\\\"")?)
}

/// `IDENTIFIED BY 'PASSWORD'`, or `PASSWORD 'PASSWORD'`.
fn in_sql(text: &str, word: Range<usize>) -> Option<Range<usize>> {
    let (name, mut start) = (&text[word.clone()], after_blanks(text, word.end));
    if name.eq_ignore_ascii_case("identified") {
        text.get(start..start + 3).filter(|next| next.eq_ignore_ascii_case("by "))?;
        start = after_blanks(text, start + 3);
    } else if !name.eq_ignore_ascii_case("password") || start == word.end {
        return None;
    }
    value_at(text, start).filter(|_| text[start..].starts_with('\''))
}

fn is_quote(c: char) -> bool {
    matches!(c, '"' | '\'')
}

fn after_blanks(text: &str, at: usize) -> usize {
    text.len() - text[at..].trim_start_matches([' ', '\t']).len()
}

fn window(text: &str) -> &str {
    &text[..text.floor_char_boundary(WORD_BYTES_MAX)]
}

/// A quoted string without its quotes, or a word.
fn value_at(text: &str, at: usize) -> Option<Range<usize>> {
    let quote = text[at..].chars().next().filter(|&c| is_quote(c));
    let start = at + usize::from(quote.is_some());
    let (rest, mut is_escaped) = (window(&text[start..]), false);
    let is_end = |c: char| match quote {
        _ if std::mem::take(&mut is_escaped) => false,
        Some('"') | None if c == '\\' => {
            is_escaped = true;
            false
        }
        Some(quote) => c == quote || c == '\n',
        None => c.is_whitespace() || ";&|'\"<>()`".contains(c),
    };
    let end = start + rest.find(is_end).unwrap_or(rest.len());
    let is_whole = match quote {
        Some(quote) => text[end..].starts_with(quote),
        None => !text[end..].starts_with('('),
    };
    is_whole.then_some(start..end)
}

/// Whether a value is written out, rather than taken from a variable or a command.
fn is_literal(text: &str, value: &Range<usize>) -> bool {
    let (is_verbatim, value) = (text[..value.start].ends_with('\''), &text[value.clone()]);
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_variable = value.strip_prefix('$').is_some_and(|rest| !is_verbatim || is_name(rest));
    let is_field = |rest: &str| {
        let field = rest.trim_end_matches(',').strip_suffix(['}', '[']);
        field.is_some_and(|field| field.split(['.', '[', ']']).all(is_name))
    };
    let marks = ["${", "$(", "`", "{{", "\\", ".*"];
    let is_placeholder = marks.iter().any(|mark| value.starts_with(mark))
        // The quote may have closed a string, as in `"password="+word+"&"`.
        || (value.starts_with('+') && value.trim_end().ends_with('+'))
        || value.starts_with(", ")
        || matches!(value.trim_end_matches("\\n").trim_end_matches(','), "%s" | "%d")
        || value.strip_prefix('{').is_some_and(is_field);
    !(value.is_empty() || value.starts_with(' ') || is_variable || is_placeholder)
}

/// Replaces each password in a shell script with the environment variable that `name_of` returns.
pub(crate) fn hide_in_shell(script: &str, name_of: &mut dyn FnMut(&str) -> String) -> String {
    let (mut out, mut at, mut quote) = (String::new(), 0, None);
    for value in find(script) {
        let before = &script[at..value.start];
        quote = quote_after(before, quote);
        out.push_str(before);
        at = value.end;
        let name = name_of(&script[value]);
        match quote {
            None => out.push_str(&format!("\"${name}\"")),
            Some('"') => out.push_str(&format!("${{{name}}}")),
            Some(_) => {
                // Leave the single quotes for the variable, without writing an empty `''`.
                if before.ends_with('\'') {
                    out.pop();
                } else {
                    out.push('\'');
                }
                out.push_str(&format!("\"${name}\""));
                if script[at..].starts_with('\'') {
                    (at, quote) = (at + 1, None);
                } else {
                    out.push('\'');
                }
            }
        }
    }
    out + &script[at..]
}

/// The quote that is open after `text`, given the one that is open before it.
fn quote_after(text: &str, mut quote: Option<char>) -> Option<char> {
    let (mut chars, mut previous) = (text.chars(), ' ');
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None | Some('"'), '\\') => _ = chars.next(),
            (None, '#') if previous.is_whitespace() => _ = chars.find(|&c| c == '\n'),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            _ => {}
        }
        previous = c;
    }
    quote
}

/// Escapes text for a key that takes a template, and replaces each password with the secret that
/// `name_of` returns.
pub(crate) fn hide_in_template(text: &str, name_of: &mut dyn FnMut(&str) -> String) -> String {
    let (mut out, mut at) = (String::new(), 0);
    for value in find(text) {
        out.push_str(&literal(&text[at..value.start]));
        at = value.end;
        out.push_str(&reference(&name_of(&text[value])));
    }
    out + &literal(&text[at..])
}

/// The template that inserts a secret.
pub(crate) fn reference(secret: &str) -> String {
    format!("${{{{ secrets.{secret} }}}}")
}

/// Names the secrets that replace passwords. Different passwords never share a name.
#[derive(Default)]
pub(crate) struct Secrets {
    taken: Unique,
    names: HashMap<(String, String), String>,
}

impl Secrets {
    /// Returns the same name for the same `wanted` name and password.
    pub(crate) fn name(&mut self, wanted: &str, password: &str) -> String {
        let wanted = names::secret(wanted);
        let name = self.names.entry((wanted.clone(), password.to_owned()));
        name.or_insert_with(|| self.taken.claim(&wanted)).clone()
    }
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(script: &str) -> String {
        hide_in_shell(script, &mut |_| "P".to_owned())
    }

    #[test]
    fn replaces_passwords_within_any_quotes() {
        for (script, expected) in [
            ("PGPASSWORD=a,b psql", r#"PGPASSWORD="$P" psql"#),
            ("/usr/bin/mysqldump -u x -ps3cr3t db", r#"/usr/bin/mysqldump -u x -p"$P" db"#),
            ("mysql -p'a b' db; mkdir -p x", r#"mysql -p"$P" db; mkdir -p x"#),
            (r#"x --password "a\"b" y"#, r#"x --password "${P}" y"#),
            ("psql 'postgres://u:p@ss@h/db'", r#"psql 'postgres://u:'"$P"'@h/db'"#),
            (
                r#"x "CREATE USER u IDENTIFIED BY 'a b'""#,
                r#"x "CREATE USER u IDENTIFIED BY '${P}'""#,
            ),
            ("mount -o user=a,password=pw,uid=1", r#"mount -o user=a,password="$P",uid=1"#),
            ("(PGPASSWORD=pw psql)\npassword = pw", "(PGPASSWORD=\"$P\" psql)\npassword = \"$P\""),
            (r#"f("user=a, password=pw")"#, r#"f("user=a, password=${P}")"#),
            ("curl -u ann:pw h", r#"curl -u ann:"$P" h"#),
            ("curl -su ann:pw h; curl -uann:pw h", r#"curl -su ann:"$P" h; curl -uann:"$P" h"#),
            (r#"x "{\"password\":\"pw\"}""#, r#"x "{\"password\":\"${P}\"}""#),
            ("mysql -e 'use a; call b()' -ppw", r#"mysql -e 'use a; call b()' -p"$P""#),
            ("$MYSQL -ppw; dbPwd=pw x", r#"$MYSQL -p"$P"; dbPwd="$P" x"#),
            (
                r#"curl -H "Authorization: Bearer abc" h"#,
                r#"curl -H "Authorization: Bearer ${P}" h"#,
            ),
            ("curl 'h?token=abc&x=1'", r#"curl 'h?token='"$P"'&x=1'"#),
            (r#"echo '{"password": "é"}'"#, r#"echo '{"password": "'"$P"'"}'"#),
            (
                "true # don't\nsshpass -p pw ssh -p 22 h",
                "true # don't\nsshpass -p \"$P\" ssh -p 22 h",
            ),
        ] {
            assert_eq!(hidden(script), expected);
        }
    }

    #[test]
    fn leaves_variables_and_other_words_alone() {
        for script in [
            "mysql -p db",
            "connect(port=int(p), password=None); f(a,\n  password=word, token=c.token_a)",
            "word = 1\npassword = word\ntoken = os.environ['T']\nself.pwd=pwd\nsecret: str",
            r#"x("password="+word+"&a", f"u://a:{c.word}@h?token={c['t']}", "pwd=%s,db=%s")"#,
            "update u set password=NULL, token=? where secret=:secret; PASS=0",
            "find /backup/mysql -mtime +7 -print; /opt/mysql/run.sh -port 1",
            "mongodump --out d && mkdir -p e && cp -pr d e",
            r#"printf "password=%s\n" "$p"; sed "s/password=.*/x/"; x "h?token={token}""#,
            "hive -e 'select 1 from a join b on a.token=b.token where is_pass=1'",
            "mysql -p$PASSWORD; x --password=\"${P}\" --token $(cat f)",
            "psql --no-password db; x --password-file f; x --password -v",
            "echo bad password: try again; echo ${TOKEN:-none} $SECRET:x",
            "PWD=/srv TOKEN= run https://host:8080/a@b",
        ] {
            assert_eq!(hidden(script), script);
        }
    }

    #[test]
    fn different_passwords_get_different_secrets() {
        let mut secrets = Secrets::default();
        let names = ["a", "b", "a"].map(|password| secrets.name("db-pass", password));
        assert_eq!(names, ["DB_PASS", "DB_PASS_2", "DB_PASS"]);
    }
}
