//! CSV files as spreadsheets save them load right, or the message names the cause.

use std::fs;

use serde_json::{Value, json};

use super::{Database, copy, read};
use crate::user::{Ran, User};

const HEADER: &str = "id,full_name,amount,day\n";

fn shop(user: &User) -> Database {
    let shop = Database::sqlite(user);
    shop.query("create table t (id int, full_name text, amount decimal(9,3), day date)");
    shop
}

fn load(user: &User, shop: &Database, bytes: &[u8], mut options: Value) -> Ran {
    fs::write(user.home.path().join("a.csv"), bytes).unwrap();
    options["csv"] = json!("a.csv");
    copy(user, &options, &shop.target("t"))
}

#[test]
fn spreadsheet_files_give_the_same_row() {
    let user = User::new();
    let shop = shop(&user);
    let plain = format!("{HEADER}7,Zoë,1234.5,2026-02-01");
    let tabs = plain.replace(',', "\t");
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let latin = plain.chars().map(|char| u8::try_from(char).unwrap()).collect();
    let files: [(Vec<u8>, Value); 12] = [
        (plain.replace(',', ", ").into(), json!({})),
        (
            format!(",Note,{}", plain.replace('\n', "\n0,x,")).into(),
            json!({"skip_columns": ["", "Note"]}),
        ),
        (format!("\u{feff}{plain}\n").replace('\n', "\r\n").into(), json!({})),
        (plain.replace('\n', "\r").into(), json!({})),
        (utf16(&format!("\u{feff}{tabs}")), json!({})),
        (utf16(&tabs), json!({"encoding": "utf-16le"})),
        (latin, json!({"encoding": "windows-1252"})),
        ("ID;Full Name;Amount;Day;;\n7;Zoë;1.234,50;01.02.2026;;\n;;;;;\n\n".into(), json!({})),
        (format!("sep=~\n{}", plain.replace(',', "~")).into(), json!({})),
        (format!("Sales; \"Q1\n\n{plain}").into(), json!({"skip_lines": 1})),
        (format!("{HEADER}7.0,\"Zoë\",\"1,234.50\",2/1/2026").into(), json!({"date_order": "mdy"})),
        (format!("{HEADER} 7 , \"Zoë\",\"1234,5\",1-Feb-2026 0:00").into(), json!({})),
    ];
    for (bytes, options) in files {
        shop.query("delete from t");
        load(&user, &shop, &bytes, options).exits(0);
        let row = json!({"id": 7, "full_name": "Zoë", "amount": 1234.5, "day": "2026-02-01"});
        assert_eq!(shop.query("select * from t"), row, "{}", String::from_utf8_lossy(&bytes));
    }
}

#[test]
fn a_doubtful_file_names_the_cause_and_changes_nothing() {
    let user = User::new();
    let shop = shop(&user);
    shop.query("insert into t (id) values (99)");
    for (rows, cause) in [
        ("1,\"a\nb\",,\n\n2,,,01/02/2026", "row 2 (a.csv:5), column \"day\""),
        ("1,,,01/02/2026", "set `date_order"),
        ("1,,,13/02/2026\n2,,,02/13/2026", "another order"),
        ("1,,,13/02/26", "two-digit year"),
        ("1,,,46054", "day number"),
        ("1,,\"1,234\",", "set `decimal"),
        ("1.000,,,", "set `decimal"),
        ("1,,1.234,\n2,,\"2,5\",", "another decimal mark"),
        ("1.23457E+11,,,", "lost digits"),
        ("1,,#N/A,", "set `null_text`"),
        ("1,\"a,,\n2,b,,", "quote on line 2 is never closed"),
        ("1,\"a\"b,,", "text follows the quoted field on line 2"),
        ("1,a", "line 2 has 2 fields instead of 4"),
        ("1,a,,,x", "field 5, which has no column name"),
        (HEADER, "line 2 repeats"),
    ] {
        let file = format!("{HEADER}{rows}");
        load(&user, &shop, file.as_bytes(), json!({})).exits(1).prints_stderr(cause);
    }
    let files: [(&[u8], Value, &str); 7] = [
        (b"i\0d\0\n\x001\0", json!({}), "utf-16le"),
        (b"", json!({}), "the file is empty"),
        (b"PK\x03\x04", json!({}), "read a workbook with `xlsx`"),
        (b"full_name\nZo\xeb\n", json!({}), "line 2 is not valid UTF-8; set `encoding`"),
        ("full_name\nZoë\n".as_bytes(), json!({"encoding": "latin1"}), "is in UTF-8"),
        (b"id;amount\n1;1.234", json!({}), "set `decimal"),
        (b"Report\nid\n1", json!({}), "or `skip_lines`"),
    ];
    for (bytes, options, cause) in files {
        load(&user, &shop, bytes, options).exits(1).prints_stderr(cause);
    }
    assert_eq!(shop.query("select id from t"), json!({"id": 99}));
}

#[test]
fn a_file_keeps_null_apart_from_text() {
    let user = User::new();
    let shop = shop(&user);
    let from = shop.source("select 1 as n, null as t union all values (2, ''), (3, 'NULL')");
    copy(&user, &from, &json!({"csv": "a.csv"})).exits(0);
    assert_eq!(read(&user, "a.csv"), "n,t\n1,\n2,\"\"\n3,NULL\n");
    let file = json!({"csv": "a.csv", "header": false, "null_text": "NULL", "delimiter": "tab"});
    copy(&user, &from, &file).exits(0);
    assert_eq!(read(&user, "a.csv"), "1\tNULL\n2\t\"\"\n3\t\"NULL\"\n");
    let mut to = shop.target("t");
    to["columns"] = json!(["id", "full_name"]);
    copy(&user, &file, &to).exits(0);
    assert_eq!(
        shop.query("select group_concat(quote(full_name)) as t from t")["t"],
        "NULL,'','NULL'"
    );
}

#[test]
fn a_file_without_quoting_keeps_its_rows() {
    let user = User::new();
    let shop = shop(&user);
    let file = "id\tfull_name\n1\t\"Best\n2\ta\\tb\\\\N\n3\t\\N\n4\tpipe 5\"\n";
    load(&user, &shop, file.as_bytes(), json!({})).exits(1).prints_stderr("set `quote: none`");
    let commas = file.replace('\t', ",");
    load(&user, &shop, commas.as_bytes(), json!({})).exits(0).prints_stderr("warning");
    load(&user, &shop, file.as_bytes(), json!({"quote": "none", "escape": "backslash"})).exits(0);
    let names = shop.query("select json_group_array(full_name) as names from t")["names"].clone();
    assert_eq!(names, json!(["\"Best", "a\tb\\N", null, "pipe 5\""]).to_string());
}
