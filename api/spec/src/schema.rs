//! The JSON Schema of the workflow file. Editors use it for completion, hover text and validation.
//!
//! The schema files and the editor's `tables.js` are generated from the [key tables](crate::table).
//! To update them, run `UPDATE_GOLDENFILES=1 cargo test -p quorate-spec --lib generated_files`.
//! Tests also check that the parser accepts documents that match the schema, as far as a schema can
//! express the rules.
//!
//! The schema has only canonical key names. The parser also accepts other tools' names, and `fmt`
//! replaces them.

/// The schema: draft 2020-12.
pub const JSON_SCHEMA: &str = include_str!("workflow.schema.json");

#[cfg(test)]
mod derive;
#[cfg(test)]
mod editor;
#[cfg(test)]
pub(crate) mod generate;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use proptest::prelude::*;
    use serde_json::Value;

    use super::{JSON_SCHEMA, derive, editor, generate};
    use crate::document::{self, Node};
    use crate::{Code, name_of_file, parse, project, render_text};

    #[test]
    fn generated_files_are_current() {
        for (file, text) in [
            ("src/workflow.schema.json", derive::workflow()),
            ("src/project/project.schema.json", derive::project()),
            ("src/uses/template.schema.json", derive::template()),
            ("../ui/editor/tables.js", editor::tables()),
        ] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
            if fs::read_to_string(&path).unwrap_or_default() != text {
                let may_update = std::env::var_os("UPDATE_GOLDENFILES").is_some();
                assert!(may_update, "{file} is stale; run this test with UPDATE_GOLDENFILES=1");
                fs::write(path, text).unwrap();
            }
        }
    }

    fn schema() -> Value {
        serde_json::from_str(JSON_SCHEMA).expect("the schema is valid JSON")
    }

    #[test]
    fn project_schema_matches_the_parser() {
        let schema: Value = serde_json::from_str(project::JSON_SCHEMA).unwrap();
        let sample = include_str!("../testdata/project/complete.yaml");
        let validator = jsonschema::draft202012::new(&schema).expect("the schema compiles");
        validator.validate(&json(&document::read(sample).unwrap())).unwrap();
    }

    #[test]
    fn every_key_table_is_in_a_schema() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let tables: usize = sources(&folder)
            .iter()
            .map(|path| fs::read_to_string(path).expect("a source file is text"))
            .map(|text| text.matches(concat!(": Schema", " = Schema {")).count())
            .sum();
        let listed =
            derive::workflow_tables().len() + derive::PROJECT.len() + derive::TEMPLATE.len();
        assert_eq!(tables, listed, "list each table in its kind or in derive.rs");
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
        for pointer in derive::workflow_tables().iter().map(|table| table.pointer) {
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
                .filter(|found| found.is_fatal())
                // Only the parser checks a default against its type.
                .filter(|found| !found.pointer.starts_with("/params/"))
                .filter(|found| !found.pointer.contains("/inputs"))
                // The schema cannot evaluate cron expressions.
                .filter(|found| !found.pointer.starts_with("/schedule"))
                .filter(|found| !found.pointer.starts_with("/catchup"))
                // The schema does not know which parameters are declared.
                .filter(|found| !found.pointer.starts_with("/triggers"))
                // The schema cannot parse the SQL name in an asset's address.
                .filter(|found| !found.pointer.contains("/outlets/"))
                // The schema cannot check the types in an expression.
                .filter(|found| !found.message.contains("cannot be used as a "))
                .filter(|found| !BEYOND.contains(&found.code))
                .collect();
            prop_assert!(wrong.is_empty(), "{}", render_text(&wrong, "generated", &text));
        }
    }
}
