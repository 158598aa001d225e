//! Reads the parameters of a run from a YAML or JSON mapping, or from `NAME=VALUE` lines.

use std::fmt;
use std::path::Path;

use quorate_model::workflow::{Definition, ParamKind};
use quorate_runtime::text_file::describe;
use quorate_spec::{Diagnostic, Warning, json_text_of, text};
use serde::Deserializer as _;
use serde::de::{Error as _, MapAccess, Visitor};
use serde_json::Value;

use super::accepted::refuse;
use super::exit::{Exit, Failure};
use super::{env_file, text_file};

/// Returns each parameter with its value as it would be written after `-p NAME=`.
///
/// # Errors
///
/// Fails if the file cannot be read or has none of the supported formats.
pub(crate) fn read(path: &Path, definition: &Definition) -> anyhow::Result<Vec<(String, String)>> {
    let text = text_file::read(path)?;
    if env_file::starts_with_assignment(&text) {
        return env_file::assignments(path, &text);
    }
    let invalid = |cause: Diagnostic| {
        let line = cause.span.map_or(1, |span| span.line);
        Failure::new(Exit::Usage, format!("{}:{line}: {}", path.display(), describe(cause)))
    };
    // The YAML parser would read a comment after a number as part of the value.
    if let Some(comment) = text::json_comment(&text) {
        return Err(invalid(comment).into());
    }
    let params = mapping(&text, definition).map_err(|error| {
        let message = format!("invalid parameter file {}: {error}", path.display());
        let hint = "write one `NAME: VALUE` per line, or a JSON object";
        let hint = text::likely_cause(&text).map_or_else(|| hint.to_owned(), describe);
        Failure::new(Exit::Usage, message).hint(hint)
    })?;
    // `{}` says that there are none, but a blank file may be the result of a failed command.
    if is_blank(&text) && path != Path::new("/dev/null") {
        refuse(
            Warning::EmptyParamsFile,
            format_args!("{} is empty; to set no parameters, write {{}} in it", path.display()),
        )?;
    }
    Ok(params)
}

fn is_blank(text: &str) -> bool {
    text.lines()
        .map(str::trim)
        .all(|line| line.is_empty() || line == "---" || line.starts_with('#'))
}

fn mapping(
    text: &str,
    definition: &Definition,
) -> Result<Vec<(String, String)>, serde_saphyr::Error> {
    if is_blank(text) {
        return Ok(Vec::new());
    }
    // As in workflow files, `no` is a string.
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        with_snippet: false,
    };
    serde_saphyr::with_deserializer_from_str_with_options(text, options, |yaml| {
        yaml.deserialize_map(Params(definition, text))
    })
}

/// Reads each value by its declared type, so that the string `1.10` does not become `1.1`.
/// The second field is the text of the file.
struct Params<'a>(&'a Definition, &'a str);

impl<'de> Visitor<'de> for Params<'_> {
    type Value = Vec<(String, String)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping of parameter names to values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut params = Vec::new();
        while let Some(name) = map.next_key::<String>()? {
            let kind = self.0.params.get(name.as_str()).map(|param| param.kind);
            let text = if matches!(kind, None | Some(ParamKind::List | ParamKind::Map)) {
                let value = map.next_value::<Option<Value>>()?;
                let spelled = kind.and_then(|_| json_text_of(self.1, &name));
                value.map(|value| spelled.unwrap_or_else(|| value.to_string()))
            } else {
                map.next_value::<Option<String>>().map_err(|_| {
                    A::Error::custom(format!("parameter `{name}` takes a single value"))
                })?
            };
            let Some(mut text) = text else {
                return Err(A::Error::custom(format!(
                    "parameter `{name}` has no value; remove it to use the default"
                )));
            };
            if kind == Some(ParamKind::Bool) {
                text.make_ascii_lowercase();
            }
            params.push((name, text));
        }
        Ok(params)
    }
}

#[cfg(test)]
mod tests {
    use quorate_spec as spec;
    use serde_json::json;

    use super::*;

    fn params(text: &str) -> Result<Value, String> {
        let workflow = "params: {s: {type: string}, n: {type: int}, b: {type: bool}, \
                        l: {type: list}}\n\
                        tasks: [{id: a, for_each: '${{ params.l }}', env: {V: '${{ item }}'}, \
                        run: 'true'}]";
        let definition = spec::parse(workflow, Some("w")).unwrap().definition;
        let given = mapping(text, &definition).map_err(|error| error.to_string())?;
        spec::coerce_all(&definition, &given).map(Value::Object).map_err(spec::one_line)
    }

    #[test]
    fn values_have_their_declared_types() {
        let expected = json!({"s": "1.10", "n": 3, "b": true, "l": ["no", 2]});
        assert_eq!(params("s: 1.10\nn: 3\nb: True\nl: [no, 2]").unwrap(), expected);
        let json = "{\n\t\"s\": \"1.10\",\n\t\"n\": 3, \"b\": true, \"l\": [\"no\", 2]\n}";
        assert_eq!(params(json).unwrap(), expected);
        assert_eq!(params("s: 007").unwrap(), json!({"s": "007"}));
        assert_eq!(params("l: [3.10, 007]").unwrap(), json!({"l": ["3.10", "007"]}));
        assert_eq!(params("s: ''").unwrap(), json!({"s": ""}));
        assert_eq!(params("# nothing yet\n").unwrap(), json!({}));
    }

    #[test]
    fn unclear_files_are_refused() {
        for text in ["s:", "s: [a]", "s: a\ns: b", "- s", "s: a\n---\ns: b", "x: 1", "n: 1.5"] {
            assert!(params(text).is_err(), "{text}");
        }
    }
}
