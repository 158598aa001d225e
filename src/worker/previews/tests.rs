use quorate_model::{Attempt, TaskId};
use quorate_runtime::protocol::secret::Secret;
use quorate_wire::previews::{MODELS, ModelOutcome, Models, SQL};
use serde_json::{Value, json};

use super::*;

const SECRET: &str = "hun\"ter,2-密码";

struct Made {
    folder: tempfile::TempDir,
    rows: Option<u64>,
    notes: Vec<String>,
}

impl Made {
    fn of(files: &[(&str, &[u8])], tables: &Value, is_wanted: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let place = AttemptDir::of(folder.path(), TaskId::default(), Attempt(1));
        for (name, bytes) in files {
            fs::create_dir_all(place.artifacts()).unwrap();
            fs::write(place.artifacts().join(name), bytes).unwrap();
        }
        let described = folder.path().join("tables");
        fs::write(&described, tables.to_string()).unwrap();
        let secret: Secret = serde_json::from_value(json!(SECRET)).unwrap();
        let (entries, masks) = (vec!["*.csv".to_owned()], Masks::new([&secret]));
        let request = Request { place, entries, tables: described, masks, is_wanted };
        let (rows, notes) = request.save();
        assert_eq!(request.save().0, rows, "the next agent repeats the step");
        Self { folder, rows, notes }
    }

    fn of_files(files: &[(&str, &[u8])]) -> Self {
        Self::of(files, &json!({}), true)
    }

    fn path(&self, name: &str) -> PathBuf {
        let place = AttemptDir::of(self.folder.path(), TaskId::default(), Attempt(1));
        place.artifacts().join(FOLDER).join(name)
    }

    fn read<T: serde::de::DeserializeOwned>(&self, name: &str) -> T {
        serde_json::from_slice(&fs::read(self.path(name)).unwrap()).unwrap()
    }

    fn previews(&self) -> Value {
        self.read::<Value>(INDEX)["previews"].take()
    }
}

#[test]
fn csv_has_its_record_count_and_first_rows() {
    let orders =
        format!("\u{feff}id;note\r\n1;\"two\nlines\"\r\n{}", "2;订单;extra\n".repeat(90_000));
    let files: [(&str, &[u8]); 4] = [
        ("*.csv", b"a.csv\nb.csv"),
        ("a.csv", orders.as_bytes()),
        ("b.csv", b""),
        ("c.tsv", b"a,b\n1"),
    ];
    let made = Made::of_files(&files);
    let previews = made.previews();
    assert_eq!((made.rows, previews.as_array().unwrap().len()), (Some(90_002), 3));
    assert_eq!(previews[0]["row_count"], 90_001);
    assert_eq!(previews[0]["columns"], json!([{"name": "id"}, {"name": "note"}, {"name": ""}]));
    assert_eq!(previews[0]["rows"][0], json!(["1", "two\nlines", ""]));
    assert_eq!(previews[0]["rows"].as_array().unwrap().len(), tables::ROWS_MAX);
    assert_eq!(previews[2]["columns"], json!([{"name": "a,b"}]));
}

#[test]
fn rows_are_counted_in_utf16_but_not_past_an_endless_record() {
    let endless = format!("a\n\"{}", "x".repeat(3 << 20));
    for (bytes, count) in [(&b"\xff\xfea\0\n\x001\0"[..], Some(1)), (endless.as_bytes(), None)] {
        let made = Made::of_files(&[("a.csv", bytes), ("b.csv", b"a\n1")]);
        assert_eq!(
            (made.rows, made.previews()[0]["row_count"].as_u64()),
            (count.map(|it| it + 1), count)
        );
        assert_eq!(made.previews()[0]["columns"], json!([{"name": "a"}]));
    }
}

#[test]
fn no_part_of_a_secret_is_stored() {
    let csv = format!("a,b\n{SECRET}\n\"{}\",x\n", SECRET.replace('"', "\"\""));
    let escaped = br#"{"k": "\u0068un\"ter,2-\u5bc6\u7801"}"#;
    let markdown = format!("{}{SECRET}", "x".repeat((64 << 10) - 5));
    // Masking shortens the cell, which brings the place where it was cut into view.
    let cut: String =
        format!("x{}", SECRET.repeat(200)).chars().take(tables::RAW_CHARS_MAX).collect();
    let long = format!("{}{SECRET}", "x".repeat(195));
    let table = json!({"name": SECRET, "kind": "table", "columns": [{"name": SECRET}], "rows": [[cut], [long]]});
    let results = json!({"results": [
        {"unique_id": "model.p.a", "status": "error", "message": SECRET, "compiled_code": SECRET},
    ]})
    .to_string();
    let files: [(&str, &[u8]); 4] = [
        ("a.csv", csv.as_bytes()),
        ("b.json", escaped),
        ("c.md", markdown.as_bytes()),
        ("run_results.json", results.as_bytes()),
    ];
    let made = Made::of(&files, &json!({"tables": [table]}), true);
    assert_eq!(made.previews().as_array().unwrap().len(), 4);
    for name in [INDEX, MODELS, SQL] {
        let text = fs::read_to_string(made.path(name)).unwrap();
        assert!(text.contains("***") && !text.contains("hun") && !text.contains("ter,"), "{name}");
    }
}

#[test]
fn json_keeps_its_order_and_digits() {
    let text = br#"{"z":12345678901234567890123,"a":[ ],"s":["\u8ba2,{", 1.10 ]}"#;
    let expected = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [],\n  \"s\": [\n    \"订,{\",\n    1.10\n  ]\n}";
    let deep = "[".repeat(1 << 20);
    let previews = Made::of_files(&[("a.json", text), ("b.json", deep.as_bytes())]).previews();
    assert_eq!((&previews[0]["text"], previews[0].get("truncated")), (&json!(expected), None));
    assert_eq!(previews[1]["truncated"], true);
}

#[test]
fn only_raster_images_are_shown() {
    let files: [(&str, &[u8]); 3] =
        [("a.PNG", b"\x89PNG\r\n"), ("b.png", b"<svg/>"), ("c.svg", b"<svg/>")];
    assert_eq!(
        Made::of_files(&files).previews(),
        json!([{"name": "a.PNG", "kind": "image", "size": 6}])
    );
}

#[test]
fn index_fits_one_read() {
    let wide = format!("{}\n", vec!["订".repeat(150); 51].join(",")).repeat(22);
    let names: Vec<String> = (0..14).map(|at| format!("{at}.csv")).collect();
    let files: Vec<_> = names.iter().map(|name| (name.as_str(), wide.as_bytes())).collect();
    let made = Made::of_files(&files);
    assert!(fs::metadata(made.path(INDEX)).unwrap().len() <= u64::from(READ_BYTES_MAX));
    let index: PreviewsView = made.read(INDEX);
    assert_eq!((index.previews.len() + index.omitted as usize, made.rows), (14, Some(14 * 21)));
    assert_eq!((index.previews[0].columns.len(), index.previews[0].column_count), (50, Some(51)));
}

#[test]
fn switch_leaves_only_the_stated_row_count() {
    let tables = json!({"rows": 7, "tables": [{"name": "result", "kind": "table"}]});
    let made = Made::of(&[("a.csv", b"a\n1")], &tables, false);
    assert_eq!((made.rows, made.path("").exists()), (Some(7), false));
}

fn result(id: &str, status: &str, rows: i64) -> Value {
    json!({"unique_id": id, "status": status, "adapter_response": {"rows_affected": rows}})
}

#[test]
fn failed_nodes_come_first_and_parents_end_at_the_first_unselected_node() {
    let results = json!({"results": [result("model.p.orders", "success", 7), result("test.p.t.1", "fail", 1)]});
    let entry = |sql: Option<&str>, parent: &str| json!({"compiled_code": sql, "depends_on": {"nodes": [parent, parent]}});
    let manifest = json!({"macros": {"a": [1]}, "nodes": {
        "test.p.t.1": entry(None, "model.p.orders"),
        "model.p.orders": entry(Some("select 1"), "model.p.ephemeral"),
        "model.p.ephemeral": entry(Some("select 2"), "model.p.unselected"),
        "model.p.unselected": entry(None, "model.p.far"),
    }});
    let (results, manifest) = (results.to_string(), manifest.to_string());
    let made = Made::of_files(&[
        ("run_results.json", results.as_bytes()),
        ("manifest.json", manifest.as_bytes()),
    ]);
    let (models, sql): (Models, _) =
        (made.read(MODELS), fs::read_to_string(made.path(SQL)).unwrap());
    let text = |(at, length): (u64, u32)| &sql[usize::try_from(at).unwrap()..][..length as usize];
    let seen =
        models.nodes.iter().map(|it| (it.name.as_str(), it.sql.map(text), it.parents.clone()));
    let expected = [
        ("t", None, vec![1]),
        ("orders", Some("select 1"), vec![2]),
        ("ephemeral", Some("select 2"), vec![3]),
        ("unselected", None, vec![]),
    ];
    assert_eq!(seen.collect::<Vec<_>>(), expected);
    assert_eq!((made.rows, made.previews()), (Some(7), json!([])));
}

#[test]
fn large_project_keeps_its_last_failure_and_counts_all_rows() {
    let good = (0..12_000).map(|at| result(&format!("model.p.m{at}"), "success", 2));
    let results: Vec<Value> = good.chain([result("model.p.last", "error", -1)]).collect();
    let made =
        Made::of_files(&[("run_results.json", json!({"results": results}).to_string().as_bytes())]);
    let models: Models = made.read(MODELS);
    assert_eq!((models.nodes.len(), models.omitted, made.rows), (10_000, 2_001, Some(24_000)));
    assert_eq!(
        (models.nodes[0].name.as_str(), models.nodes[0].outcome),
        ("last", ModelOutcome::Failed)
    );
}

#[test]
fn another_file_with_the_name_of_dbt_results_is_plain_json() {
    for text in ["", "[]", "{}", r#"{"results": [{}]}"#] {
        let made = Made::of_files(&[("run_results.json", text.as_bytes())]);
        let index: PreviewsView = made.read(INDEX);
        assert_eq!((index.has_models, index.previews[0].kind), (false, PreviewKind::Json));
        assert!(made.notes[0].contains("cannot use run_results.json"), "{text}");
    }
}
