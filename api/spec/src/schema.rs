//! The JSON Schema of the workflow file. Editors use it for completion, hover text and validation.
//!
//! `workflow.schema.json` is not generated, because it has more than the key tables do: types,
//! patterns, defaults and examples. Tests check that it has the same keys as the tables that
//! [`super::section`] uses, and that the parser accepts documents that match the schema, as far as
//! a schema can express the rules.
//!
//! The schema has only canonical key names. The parser also accepts other tools' names, and `fmt`
//! replaces them.

/// The schema: draft 2020-12.
pub const JSON_SCHEMA: &str = include_str!("workflow.schema.json");

#[cfg(test)]
pub(crate) mod generate;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::{Path, PathBuf};

    use proptest::prelude::*;
    use serde_json::Value;

    use super::{JSON_SCHEMA, generate};
    use crate::document::{self, Node};
    use crate::kind::{docker, http, kubernetes, spark, sql, ssh};
    use crate::project::{self, settings};
    use crate::section::Schema;
    use crate::{Code, Severity, name_of_file, parse, render_text};
    use crate::{
        alerts, approval, branch, concurrency, hooks, input, nested, params, placement, retry,
        schedule, sensor, task, trigger, uses, wait, workflow, workspace,
    };

    /// Each key table, with the JSON pointer of its definition in the schema.
    const TABLES: &[(&str, &Schema)] = &[
        ("", &workflow::FILE),
        ("/$defs/schedule", &schedule::SCHEDULE),
        ("/$defs/catchup", &schedule::CATCH_UP),
        ("/$defs/trigger", &trigger::TRIGGER),
        ("/$defs/task", &task::TASK),
        ("/$defs/input", &input::INPUT),
        ("/$defs/python", &workspace::PYTHON),
        ("/$defs/defaults", &workflow::DEFAULTS),
        ("/$defs/concurrency", &concurrency::CONCURRENCY),
        ("/$defs/resources", &placement::RESOURCES),
        ("/$defs/limits", &crate::limits::LIMITS),
        ("/$defs/retention", &crate::retention::RETENTION),
        ("/$defs/pool", &placement::POOL),
        ("/$defs/arm", &branch::ARM),
        ("/$defs/approval", &approval::APPROVAL),
        ("/$defs/call", &nested::CALL),
        ("/$defs/for_each", &nested::EACH),
        ("/$defs/wait", &wait::WAIT),
        ("/$defs/term", &wait::TERM),
        ("/$defs/arrival", &sensor::ARRIVAL),
        ("/$defs/hooks", &hooks::HOOKS),
        ("/$defs/hook", &hooks::HOOK),
        ("/$defs/alert", &alerts::ALERT),
        ("/$defs/http", &http::HTTP),
        ("/$defs/expect", &http::EXPECT),
        ("/$defs/tls", &http::TLS),
        ("/$defs/job", &http::JOB),
        ("/$defs/sql", &sql::SQL),
        ("/$defs/docker", &docker::DOCKER),
        ("/$defs/kubernetes", &kubernetes::KUBERNETES),
        ("/$defs/kubernetes/properties/pod", &kubernetes::POD),
        ("/$defs/ssh", &ssh::SSH),
        ("/$defs/spark", &spark::SPARK),
        ("/$defs/retry", &retry::RETRY),
        ("/$defs/declared_param", &params::PARAM),
    ];

    /// The same for the project file.
    const PROJECT_TABLES: [(&str, &Schema); 5] = [
        ("", &settings::PROJECT),
        ("/$defs/pool", &settings::POOL),
        ("/$defs/calendar", &settings::CALENDAR),
        ("/$defs/environment", &settings::ENVIRONMENT),
        ("/$defs/channel", &settings::CHANNEL),
    ];

    /// The same for a template file. Its inputs share the table of parameters.
    const TEMPLATE_TABLES: [(&str, &Schema); 2] =
        [("", &uses::file::TEMPLATE), ("/$defs/hooks", &uses::file::HOOKS)];

    #[test]
    fn template_schema_matches_the_parser() {
        let schema: Value = serde_json::from_str(uses::JSON_SCHEMA).unwrap();
        assert_same_keys(&schema, &TEMPLATE_TABLES);
        assert_same_keys(&schema, &[("/$defs/input", &params::PARAM)]);
    }

    fn schema() -> Value {
        serde_json::from_str(JSON_SCHEMA).expect("the schema is valid JSON")
    }

    #[test]
    fn schema_and_parser_have_the_same_keys() {
        assert_same_keys(&schema(), TABLES);
    }

    #[test]
    fn project_schema_matches_the_parser() {
        let schema: Value = serde_json::from_str(project::JSON_SCHEMA).unwrap();
        assert_same_keys(&schema, &PROJECT_TABLES);
        let events = quorate_model::AlertKind::ALL.map(quorate_model::AlertKind::text);
        assert_eq!(schema["$defs"]["event"]["enum"], serde_json::json!(events[..]));
        let sample = include_str!("../testdata/project/complete.yaml");
        let validator = jsonschema::draft202012::new(&schema).expect("the schema compiles");
        validator.validate(&json(&document::read(sample).unwrap())).unwrap();
    }

    fn assert_same_keys(schema: &Value, tables: &[(&str, &Schema)]) {
        for (pointer, table) in tables {
            let mapping = schema.pointer(pointer).expect("the mapping is described");
            let properties = mapping["properties"].as_object().expect("it has properties");
            let described: BTreeSet<&str> = properties.keys().map(String::as_str).collect();
            let read: BTreeSet<&str> = table.keys.iter().copied().collect();
            assert_eq!(described, read, "{pointer}: {}", table.what);
        }
    }

    #[test]
    fn every_key_table_is_checked() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let tables: usize = sources(&folder)
            .iter()
            .map(|path| fs::read_to_string(path).expect("a source file is text"))
            .map(|text| text.matches(concat!(": Schema", " = Schema {")).count())
            .sum();
        let listed = TABLES.len() + PROJECT_TABLES.len() + TEMPLATE_TABLES.len();
        assert_eq!(tables, listed, "name each table here, and describe its mapping");
    }

    fn sources(folder: &Path) -> Vec<PathBuf> {
        let entries = fs::read_dir(folder).expect("the directory exists").flatten();
        let (folders, mut files): (Vec<_>, Vec<_>) =
            entries.map(|entry| entry.path()).partition(|path| path.is_dir());
        files.retain(|path| path.extension().is_some_and(|ending| ending == "rs"));
        files.extend(folders.iter().flat_map(|folder| sources(folder)));
        files
    }

    #[test]
    fn every_key_has_a_description() {
        let schema = schema();
        for (pointer, _) in TABLES {
            let mapping = schema.pointer(pointer).expect("the mapping is described");
            for (key, property) in mapping["properties"].as_object().expect("it has properties") {
                let mut property = property;
                while property["description"].is_null() {
                    let path = property["$ref"].as_str().and_then(|path| path.strip_prefix('#'));
                    let path =
                        path.unwrap_or_else(|| panic!("{pointer}: `{key}` has no description"));
                    property = schema.pointer(path).expect("the reference resolves");
                }
            }
        }
    }

    #[test]
    fn schema_is_valid_and_accepts_files_without_diagnostics() {
        let schema = schema();
        jsonschema::draft202012::meta::validate(&schema).expect("the schema is valid");
        let validator = jsonschema::draft202012::new(&schema).expect("the schema compiles");
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let folders =
            ["", "postgres", "project", "sql"].map(|name| root.join("../../examples").join(name));
        let mut checked = 0;
        for folder in folders.iter().chain([&root.join("testdata/spec")]) {
            for path in fs::read_dir(folder).expect("the directory exists").flatten() {
                let path = path.path();
                let Some(file) = path.to_str().filter(|file| file.ends_with(".yaml")) else {
                    continue;
                };
                let text = fs::read_to_string(&path).expect("a workflow file is text");
                let read = parse(&text, name_of_file(file).as_deref());
                if !read.is_ok_and(|read| read.warnings.is_empty()) {
                    continue;
                }
                let root = document::read(&text).expect("the file was parsed above");
                let wrong: Vec<String> = validator
                    .iter_errors(&json(&root))
                    .map(|error| format!("{}: {error}", error.instance_path()))
                    .collect();
                assert!(wrong.is_empty(), "{file}: {wrong:#?}");
                checked += 1;
            }
        }
        assert!(checked >= 8, "{checked} files were checked");
    }

    fn json(node: &Node<'_>) -> Value {
        match &node.value {
            document::Value::Scalar(scalar) => scalar.json(),
            document::Value::List(items) => items.iter().map(json).collect(),
            document::Value::Map(entries) => {
                entries.iter().map(|(key, node)| (key.text.clone(), json(node))).collect()
            }
        }
    }

    /// Errors that a schema cannot express: task references, ordering, template references and
    /// total sizes.
    const BEYOND: [Code; 8] = [
        Code::DuplicateTask,
        Code::UnknownTask,
        Code::Cycle,
        Code::TemplateSyntax,
        Code::UnknownReference,
        Code::Limit,
        Code::Conflict,
        Code::NotSupportedYet,
    ];

    proptest! {
        #[test]
        fn parser_accepts_schema_valid_documents(document in generate::document(&schema())) {
            let text = document.to_string();
            let found = parse(&text, Some("generated")).err().unwrap_or_default();
            let wrong: Vec<_> = found
                .into_iter()
                .filter(|found| found.severity == Severity::Error)
                // Only the parser checks a default against its type.
                .filter(|found| !found.pointer.starts_with("/params/"))
                .filter(|found| !found.pointer.contains("/inputs"))
                // The schema cannot evaluate cron expressions.
                .filter(|found| !found.pointer.starts_with("/schedule"))
                .filter(|found| !found.pointer.starts_with("/catchup"))
                // The schema does not know which parameters are declared.
                .filter(|found| !found.pointer.starts_with("/triggers"))
                .filter(|found| !BEYOND.contains(&found.code))
                .collect();
            prop_assert!(wrong.is_empty(), "{}", render_text(&wrong, "generated", &text));
        }
    }
}
