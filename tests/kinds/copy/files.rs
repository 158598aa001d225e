//! Parquet, JSON Lines and workbooks, which other programs write and read.

use std::fs;
use std::process::Command;

use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use super::clients::{Store, output, testdata};
use super::{Database, attempt, copy, read};
use crate::database::MySql;
use crate::user::User;

/// Runs a function of `testdata/files.py` in the user's home, and returns what it prints.
fn python(user: &User, arguments: &[&str]) -> Option<String> {
    let variable = "QUORATE_TEST_DATA_PYTHON";
    let python = std::env::var(variable).ok().filter(|path| fs::exists(path).unwrap_or(false));
    let mut command = Command::new(python.or_else(|| missing(variable))?);
    Some(output(command.arg(testdata("files.py")).args(arguments).current_dir(user.home.path())))
}

fn created(store: &Store, table: &str) -> Value {
    json!({"connection": store.url, "table": table, "create": true})
}

fn query(store: &Store, query: &str) -> Value {
    json!({"connection": store.url, "query": query})
}

fn assert_parquet_survives(store: &Store, user: &User, skipped: &[&str]) {
    copy(
        user,
        &json!({"parquet": "types.parquet", "skip_columns": skipped}),
        &created(store, "types"),
    )
    .exits(0);
    copy(
        user,
        &query(store, "select * from types order by id"),
        &json!({"parquet": "back.parquet"}),
    )
    .exits(0);
    assert_eq!(
        python(user, &["differences", "types.parquet", "back.parquet"]).unwrap(),
        skipped.join(" ")
    );
}

#[test]
fn parquet_values_pass_through_each_database_unchanged() {
    let user = User::new();
    let mariadb = MySql::start_mariadb().and_then(|it| Store::mysql(it, false));
    let stores = Store::postgres(false).zip(mariadb).zip(python(&user, &["types"]));
    let Some(((postgres, mut mariadb), _)) = stores else { return skipped() };
    mariadb.url += "&timezone=%2B00:00";
    let all = json!({"parquet": "types.parquet"});
    copy(&user, &all, &created(&postgres, "whole")).exits(1).prints_stderr("nanos");
    assert_eq!(postgres.run("select count(*) from whole"), "0");
    assert_parquet_survives(&postgres, &user, &["nanos"]);
    assert_parquet_survives(&mariadb, &user, &["nanos"]);
    assert_eq!(
        postgres.run("select wide, price, instant from types where id = 1"),
        "18446744073709551615|-12345678901234567890.123456|2026-03-01 02:00:00.000001+00"
    );
    copy(&user, &all, &json!({"parquet": "same.parquet"})).exits(0);
    assert_eq!(python(&user, &["differences", "types.parquet", "same.parquet"]).unwrap(), "");
}

#[test]
fn a_new_table_holds_its_first_load_and_keeps_keys_apart() {
    let user = User::new();
    let mariadb = MySql::start_mariadb().and_then(|it| Store::mysql(it, false));
    let stores = Store::sqlite().zip(mariadb).zip(python(&user, &["wide"]));
    let Some(((sqlite, mut mariadb), _)) = stores else { return skipped() };
    mariadb.url += "&timezone=%2B00:00";
    fs::create_dir(user.home.path().join("n=5")).unwrap();
    user.file("n=5/keys.csv", "k\na\nA\n\"a \"\n");
    for store in [sqlite, mariadb] {
        copy(&user, &json!({"parquet": "wide.parquet"}), &created(&store, "wide")).exits(0);
        let row = store.run("select in_s, in_ms, in_ns, substr(late, 1, 10), `long` from wide;");
        assert_eq!(
            row,
            "-01:00:01|-00:00:03.601|-00:00:00.000003601|2050-01-01|18446744073709551615"
        );
        assert_eq!(store.run("select count(*) from wide where money < 20;"), "1");
        let mut to = created(&store, "codes");
        to["upsert"] = json!(["k"]);
        copy(&user, &json!({"csv": "n=5/keys.csv"}), &to).exits(0);
        store.run("alter table codes add n int;");
        copy(&user, &json!({"csv": "n=5/keys.csv"}), &to).exits(0);
        assert_eq!(store.run("select count(*), sum(n) from codes;"), "3|15");
    }
}

#[test]
fn the_default_files_of_pandas_and_r_give_the_same_rows() {
    let user = User::new();
    let Some((store, _)) = Store::sqlite().zip(python(&user, &["defaults"])) else {
        return skipped();
    };
    store.run("create table t (id integer, name text, amount real, day date, is_new boolean);");
    user.file(
        "r.csv",
        "\"\",\"id\",\"name\",\"amount\",\"day\",\"is_new\"\n\"1\",1,\"007\",1.5,2026-03-01,TRUE\n\
         \"2\",2,NA,NA,2026-03-02,FALSE\n",
    );
    for from in [
        json!({"csv": "r.csv"}),
        json!({"csv": "pandas.csv"}),
        json!({"csv": "pandas.csv.gz"}),
        json!({"parquet": "pandas.parquet"}),
        json!({"parquet": "lake/**/*"}),
        json!({"parquet": "index.parquet"}),
        json!({"jsonl": "pandas.jsonl"}),
        json!({"xlsx": "pandas.xlsx"}),
        json!({"xlsx": "chinese.xlsx"}),
    ] {
        copy(&user, &from, &json!({"connection": store.url, "table": "t", "replace": true}))
            .exits(0);
        let rows =
            store.run("select id, quote(name), quote(amount), day, is_new from t order by id;");
        assert_eq!(rows, "1|'007'|1.5|2026-03-01|1\n2|NULL|NULL|2026-03-02|0", "{from}");
    }
}

#[test]
fn a_doubtful_file_is_refused_with_its_cause() {
    let user = User::new();
    let Some((store, _)) = Store::sqlite().zip(python(&user, &["doubtful"])) else {
        return skipped();
    };
    store.run("create table t (id integer, amount money); insert into t values (99, 1);");
    for (name, text) in [
        ("a1.csv", "id\n1\n"),
        ("a2.csv", "id,amount\n1,2\n"),
        ("twice.jsonl", "{\"id\": 1, \"id\": 2}\n"),
        ("list.jsonl", "[{\"id\": 1}]\n"),
        ("money.csv", "id,amount\n1,much\n"),
    ] {
        user.file(name, text);
    }
    for (from, cause) in [
        (json!({"csv": "a*.csv"}), "has the columns"),
        (json!({"csv": "none*.csv"}), "no file matches"),
        (json!({"csv": "money.csv"}), "much"),
        (json!({"csv": "cut.csv.gz"}), "cut.csv.gz"),
        (json!({"jsonl": "twice.jsonl"}), "has the key \"id\" twice"),
        (json!({"jsonl": "list.jsonl"}), "line 1 is not one JSON object"),
        (json!({"parquet": "nested.parquet"}), "is nested"),
        (json!({"parquet": "period.parquet"}), "a type that a copy cannot read"),
        (json!({"parquet": "a1.csv"}), "Parquet"),
        (json!({"xlsx": "a1.csv"}), "not an xlsx workbook"),
        (json!({"xlsx": "sheets.xlsx"}), "set `sheet`"),
        (json!({"xlsx": "sheets.xlsx", "sheet": "formula"}), "has no saved value"),
        (json!({"xlsx": "sheets.xlsx", "sheet": "error"}), "#DIV/0!"),
    ] {
        let to = json!({"connection": store.url, "table": "t", "replace": true});
        copy(&user, &from, &to).exits(1).prints_stderr(cause);
    }
    assert_eq!(store.run("select id from t;"), "99");
}

#[test]
fn json_lines_keep_their_digits_and_their_missing_keys() {
    let (user, Some(store)) = (User::new(), Store::postgres(false)) else { return skipped() };
    let first = r#"{"id":9007199254740993,"price":0.10000000000000000001,"code":"007"}"#;
    user.file("a.jsonl", &format!("\u{feff}{first}\r\n\r\n{{\"id\":2,\"tags\":[1,\"a\"]}}"));
    store.run("create table t (id bigint, price numeric, code text, tags jsonb)");
    copy(&user, &json!({"jsonl": "a.jsonl"}), &created(&store, "t")).exits(0);
    assert_eq!(
        store.run("select * from t"),
        "9007199254740993|0.10000000000000000001|007|\n2|||[1, \"a\"]"
    );
    copy(&user, &query(&store, "select * from t"), &json!({"jsonl": "b.jsonl.gz"})).exits(0);
    let text =
        output(Command::new("gzip").args(["-dc", "b.jsonl.gz"]).current_dir(user.home.path()));
    let second = r#"{"id":2,"price":null,"code":null,"tags":[1, "a"]}"#;
    assert_eq!(text, format!("{}\n{second}", first.replace('}', ",\"tags\":null}")));
}

#[test]
fn the_files_of_two_days_have_one_scale() {
    let (user, Some(store)) = (User::new(), Store::postgres(false)) else { return skipped() };
    let scales = ["5::numeric", "2.25", "-1e29::numeric(30)"].map(|amount| {
        let from = query(&store, &format!("select {amount} as amount"));
        copy(&user, &from, &json!({"parquet": "day.parquet"})).exits(0);
        python(&user, &["scale", "day.parquet"])
    });
    let [Some(whole), Some(fraction), Some(huge)] = scales else { return skipped() };
    assert_eq!([whole, fraction, huge], ["18", "18", "8"]);
}

#[test]
fn json_strings_and_padded_codes_stay_text() {
    let user = User::new();
    let mariadb = MySql::start_mariadb().and_then(|it| Store::mysql(it, false));
    let Some((store, _)) = mariadb.zip(python(&user, &["padded"])) else { return skipped() };
    store.run("create table t (value json, zip varchar(9), n int);");
    user.file("a.jsonl", "{\"value\": \"12\"}\n");
    copy(&user, &json!({"jsonl": "a.jsonl"}), &created(&store, "t")).exits(0);
    assert_eq!(store.run("select json_type(value) from t;"), "STRING");
    copy(&user, &json!({"xlsx": "padded.xlsx"}), &created(&store, "t")).exits(0);
    assert_eq!(store.run("select zip, n from t where value is null;"), "00501|501");
}

#[test]
fn a_file_is_published_after_its_check_and_under_a_true_name() {
    let user = User::new();
    let from = Database::sqlite(&user).source("select 1 as a, 2 as b");
    let unmet = json!({"from": from, "to": {"csv": "out/a.csv"}, "expect": "response.count > 1"});
    attempt(&user, &unmet).exits(1);
    assert_eq!(fs::read_dir(user.home.path().join("out")).unwrap().count(), 0);
    copy(&user, &from, &json!({"csv": "a.tsv"})).exits(0);
    assert_eq!(read(&user, "a.tsv"), "a\tb\n1\t2\n");
    for to in [json!({"csv": "a.xlsx"}), json!({"jsonl": "a.json"}), json!({"parquet": "a.csv"})] {
        let file = json!({"tasks": [{"id": "a", "copy": {"from": from, "to": to}}]});
        let line = format!("quorate validate {}", user.file("a.yaml", &file.to_string()));
        user.run(&line).exits(1).prints("promises another format");
    }
}
