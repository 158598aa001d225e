//! Copies the boundary values of each column type to the types that could take them. Each value must
//! arrive equal or be refused, and a column of the same type must refuse none.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use quorate_test_support::environment::repository;
use quorate_test_support::skip::skipped;
use serde_json::json;

use super::clients::{Store, output};
use super::command;
use crate::database::MySql;
use crate::user::{Running, User};

/// A line of `testdata/types.txt`.
#[derive(Clone, Copy, PartialEq)]
struct Type {
    declared: &'static str,
    class: &'static str,
    literal: &'static str,
    shown: &'static str,
    values: &'static str,
}

fn types(store: &Store) -> Vec<Type> {
    let lines = include_str!("testdata/types.txt").lines().filter(|line| !line.starts_with('#'));
    let read = |line: &'static str| {
        let parts: Vec<&str> = line.splitn(6, '|').collect();
        let [servers, declared, class, literal, shown] = [0, 1, 2, 3, 4].map(|at| parts[at].trim());
        let literal = if literal.is_empty() { "'@'" } else { literal };
        let shown = match (shown, class, store.name) {
            ("", "bytes", "my") => "hex(v)",
            ("", ..) => "v",
            _ => shown,
        };
        let found = Type { declared, class, literal, shown, values: &parts[5][1..] };
        servers.split(' ').any(|name| name == store.name).then_some(found)
    };
    lines.filter_map(read).collect()
}

fn family(class: &str) -> &str {
    match class {
        "single" | "double" | "bool" => "number",
        "padded" | "bytes" => "text",
        _ => class,
    }
}

/// Returns the digits of a number, and the position of its point.
fn number(text: &str) -> String {
    let text = match text.to_lowercase().as_str() {
        "t" | "true" => "1".to_owned(),
        "f" | "false" => "0".to_owned(),
        // HSQLDB writes these as divisions.
        other if other.contains('/') => {
            if other.starts_with('0') { "nan" } else { "inf" }.to_owned()
        }
        other => other.replace("infinity", "inf"),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, mantissa) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let digits = all.trim_start_matches('0');
    let point = exponent.parse::<i64>().unwrap() + digits.len() as i64 - fraction.len() as i64;
    if digits.is_empty() {
        "0".to_owned()
    } else {
        format!("{sign}{}e{point}", digits.trim_end_matches('0'))
    }
}

fn time(text: &str) -> String {
    let text = text.split('+').next().unwrap();
    let has_fraction = text.contains('.');
    let text = if has_fraction { text.trim_end_matches('0').trim_end_matches('.') } else { text };
    text.trim_end_matches(" 00:00:00").trim_start_matches('0').to_owned()
}

fn is_equal((from, value): (Type, &str), (to, stored): (Type, &str)) -> bool {
    let bytes = |class, text: &str| match class {
        "bytes" => text.to_lowercase(),
        _ if [from.class, to.class].contains(&"padded") => hex::encode(text.trim_end_matches(' ')),
        _ => hex::encode(text),
    };
    match (family(from.class), to.class) {
        // A float is equal if its shortest text is, or all its digits.
        ("number", "single") if number(stored) != number(value) => {
            let float: f32 = stored.parse().unwrap();
            [format!("{float:e}"), format!("{float:.99e}")]
                .iter()
                .any(|it| number(it) == number(value))
        }
        ("number", "double") if number(stored) != number(value) => {
            let float: f64 = stored.parse().unwrap();
            [format!("{float:e}"), format!("{float:.99e}")]
                .iter()
                .any(|it| number(it) == number(value))
        }
        ("number", _) => number(stored.trim_end()) == number(value),
        ("time" | "clock", _) => time(stored.trim_end()) == time(value),
        ("text", "bytes") if from.class == "padded" => {
            stored.to_lowercase().trim_end_matches("20") == bytes(from.class, value)
        }
        _ => bytes(from.class, value) == bytes(to.class, stored),
    }
}

/// A user whose Java starts a compiled runner, which saves each copy the compiler's time.
fn user_with_quick_java() -> User {
    let user = User::new();
    let home = user.home.path();
    let source = repository().join("src/worker/task/sql/jdbc/Runner.java");
    output(Command::new("javac").arg("-d").arg(home).arg(source));
    fs::create_dir(home.join("bin")).unwrap();
    let script = format!("#!/bin/bash\nexec java \"${{@:1:$#-2}}\" {} Runner", home.display());
    fs::write(home.join("bin/java"), script).unwrap();
    fs::set_permissions(home.join("bin/java"), fs::Permissions::from_mode(0o755)).unwrap();
    user
}

/// Returns the stored values of the tables `PREFIX0`, `PREFIX1` and so on, by table and id.
fn read(store: &Store, prefix: &str, types: &[Type]) -> BTreeMap<(usize, usize), String> {
    let mut script = String::new();
    for (at, Type { shown, .. }) in types.iter().enumerate() {
        writeln!(script, "select {at}, id, {shown}, 'e' from {prefix}{at} where v is not null;")
            .unwrap();
    }
    let row = |line: &str| {
        let [table, id, value, _] = line.split('|').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        ((table.parse().unwrap(), id.parse().unwrap()), value.to_owned())
    };
    store.run(&script).lines().map(row).collect()
}

/// Copies between the pairs of types that `is_tried` accepts. Each call needs its own `tag`.
fn assert_matrix(
    user: &User,
    tag: &str,
    [from, to]: [&Store; 2],
    is_tried: fn(Type, Type) -> bool,
) {
    let (sources, mut fill, mut create) = (types(from), String::new(), String::new());
    let mut pairs: Vec<(usize, Type)> = Vec::new();
    for (at, source) in sources.iter().enumerate() {
        writeln!(fill, "create table {tag}s{at} (id int, v {});", source.declared).unwrap();
        let literals = source.values.split(';').map(|value| source.literal.replace('@', value));
        for (id, literal) in literals.chain(["null".to_owned()]).enumerate() {
            writeln!(fill, "insert into {tag}s{at} values ({id}, {literal});").unwrap();
        }
        for target in types(to).into_iter().filter(|target| is_tried(*source, *target)) {
            let number = pairs.len();
            writeln!(create, "create table {tag}t{number} (id int, v {});", target.declared)
                .unwrap();
            pairs.push((at, target));
        }
    }
    from.run(&fill);
    to.run(&create);
    let (mut arrived, mut faults, mut refusals) = (Vec::new(), Vec::new(), 0);
    let label = |at: usize, target: Type| {
        format!("{} {} to {} {}", from.name, sources[at].declared, to.name, target.declared)
    };
    for (number, &(at, target)) in pairs.iter().enumerate() {
        let mut ids: Vec<usize> = (0..=sources[at].values.split(';').count()).collect();
        loop {
            let list = ids.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
            let query = format!("select id, v from {tag}s{at} where id in ({list})");
            let copy = json!({
                "from": {"connection": from.url, "query": query},
                "to": {"connection": to.url, "table": format!("{tag}t{number}")},
            });
            let ran = Running::of(command(user, &copy).env("JAVA_HOME", user.home.path())).ends();
            if ran.code == Some(0) {
                arrived.extend(ids.iter().map(|id| (number, *id)));
                break;
            }
            let row =
                ran.err.split("row ").nth(1).and_then(|rest| rest.get(..1)?.parse::<usize>().ok());
            let is_like = from.name == to.name && sources[at] == target;
            let Some(row) = row.filter(|row| *row < ids.len() && !is_like) else {
                faults.push(format!("{}: {}", label(at, target), ran.err));
                break;
            };
            ids.remove(row - 1);
            refusals += 1;
        }
    }
    let given = read(from, &format!("{tag}s"), &sources);
    let mut stored = read(to, &format!("{tag}t"), &pairs.iter().map(|it| it.1).collect::<Vec<_>>());
    for &(number, id) in &arrived {
        let ((at, target), stored) = (pairs[number], stored.remove(&(number, id)));
        let is_right = match (sources[at].values.split(';').nth(id), &stored) {
            (Some(_), Some(stored)) if target.class == "other" => *stored == given[&(at, id)],
            (Some(value), Some(stored)) => is_equal((sources[at], value), (target, stored)),
            (value, stored) => value.is_none() && stored.is_none(),
        };
        if !is_right {
            faults.push(format!(
                "{}: {:?} became {stored:?}",
                label(at, target),
                given.get(&(at, id))
            ));
        }
    }
    assert!(faults.is_empty() && stored.is_empty(), "{}\n{stored:?}", faults.join("\n"));
    assert!(arrived.len() > pairs.len(), "{} arrived, {refusals} refused", arrived.len());
}

fn is_plausible(from: Type, to: Type) -> bool {
    if from.class == "other" || to.class == "other" {
        return from == to;
    }
    family(from.class) == family(to.class) || to.declared == "text"
}

fn assert_native(one: &Store, others: &[&Store]) {
    let user = User::new();
    assert_matrix(&user, "own", [one, one], is_plausible);
    for (at, other) in others.iter().enumerate() {
        assert_matrix(&user, &format!("a{at}"), [one, other], is_plausible);
        assert_matrix(&user, &format!("b{at}"), [other, one], is_plausible);
    }
}

/// Each copy starts Java. So each type takes all of PostgreSQL's values, but gives its own values
/// only to itself and to PostgreSQL's widest types.
fn assert_through_jdbc(stores: Option<(Store, Store)>) {
    let Some(((one, twin), postgres)) = stores.zip(Store::postgres(false)) else {
        return skipped();
    };
    let user = user_with_quick_java();
    assert_matrix(&user, "own", [&one, &twin], |from, to| from == to);
    assert_matrix(&user, "a", [&one, &postgres], |from, to| {
        let widest = ["numeric", "timestamp", "time(6)", "bytea"].contains(&to.declared);
        is_plausible(from, to) && widest
    });
    assert_matrix(&user, "b", [&postgres, &one], is_plausible);
}

fn embedded(name: &'static str) -> Option<(Store, Store)> {
    Store::embedded(name).zip(Store::embedded(name))
}

#[test]
#[ignore = "long"]
fn postgresql_and_sqlite() {
    let Some((postgres, sqlite)) = Store::postgres(false).zip(Store::sqlite()) else {
        return skipped();
    };
    assert_native(&postgres, &[&sqlite]);
    assert_native(&sqlite, &[]);
}

fn assert_mysql(server: Option<MySql>) {
    let others = Store::postgres(false).zip(Store::sqlite());
    let Some((one, others)) = server.and_then(|it| Store::mysql(it, false)).zip(others) else {
        return skipped();
    };
    assert_native(&one, &[&others.0, &others.1]);
}

#[test]
#[ignore = "long"]
fn mariadb() {
    assert_mysql(MySql::start_mariadb());
}

#[test]
#[ignore = "long"]
fn mysql() {
    assert_mysql(MySql::start_mysql());
}

#[test]
#[ignore = "long"]
fn jdbc_postgresql() {
    assert_through_jdbc(Store::postgres(true).map(|store| (store.clone(), store)));
}

#[test]
#[ignore = "long"]
fn jdbc_mariadb() {
    let store = MySql::start_mariadb().and_then(|server| Store::mysql(server, true));
    assert_through_jdbc(store.map(|store| (store.clone(), store)));
}

#[test]
#[ignore = "long"]
fn jdbc_h2() {
    assert_through_jdbc(embedded("h2"));
}

#[test]
#[ignore = "long"]
fn jdbc_hsqldb() {
    assert_through_jdbc(embedded("hsqldb"));
}

#[test]
#[ignore = "long"]
fn jdbc_derby() {
    assert_through_jdbc(embedded("derby"));
}
