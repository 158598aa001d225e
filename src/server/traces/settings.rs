//! The exporter's settings: the endpoint from the configuration, and the rest from the standard
//! `OTEL_*` variables.
//!
//! Those variables never choose the endpoint. A host may set them for other programs, and that
//! must not turn tracing on.

use std::collections::BTreeMap;

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use quorate_runtime::http::{TlsOptions, address};
use url::Url;

const TRACES_PATH: &str = "/v1/traces";

/// The size limit of one variable.
const VARIABLE_BYTES_MAX: usize = 16 * 1024;

/// Headers that describe the request body, which only the exporter can get right.
const RESERVED: [HeaderName; 4] = [
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_ENCODING,
    header::TRANSFER_ENCODING,
];

/// Looks up an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The exporter's settings.
#[derive(Debug)]
pub(super) struct Settings {
    /// The URL that receives the requests.
    pub(super) url: Url,
    /// The values are marked as sensitive, so `Debug` hides them.
    pub(super) headers: HeaderMap,
    pub(super) trust: TlsOptions,
    /// The attributes that describe this service.
    pub(super) resource: BTreeMap<String, String>,
}

impl Settings {
    /// Reads the settings. `endpoint` is a base URL, or the full URL for traces.
    ///
    /// # Errors
    ///
    /// Fails if the endpoint or a variable is invalid. The message never quotes a value.
    pub(super) fn read(endpoint: &str, env: Environment<'_>) -> Result<Self, String> {
        let mut url = address(endpoint).map_err(|failure| failure.message().to_owned())?;
        let path = url.path().trim_end_matches('/');
        let path = format!("{}{TRACES_PATH}", path.strip_suffix(TRACES_PATH).unwrap_or(path));
        url.set_path(&path);
        let ca = exporter_variable(env, "CERTIFICATE").map(|(_, file)| file);
        if let Some(file) = &ca {
            std::fs::File::open(file)
                .map_err(|error| format!("cannot read the CA certificates in {file}: {error}"))?;
        }
        let (headers, resource) = (headers(env, &url)?, resource(env)?);
        Ok(Self { url, headers, trust: TlsOptions::with_ca(ca), resource })
    }
}

/// Returns the name and the value of a variable. An empty variable counts as unset.
fn variable(env: Environment<'_>, name: &str) -> Option<(String, String)> {
    env(name).filter(|value| !value.trim().is_empty()).map(|value| (name.to_owned(), value))
}

/// Returns an exporter's variable. The variant for traces takes precedence.
fn exporter_variable(env: Environment<'_>, suffix: &str) -> Option<(String, String)> {
    variable(env, &format!("OTEL_EXPORTER_OTLP_TRACES_{suffix}"))
        .or_else(|| variable(env, &format!("OTEL_EXPORTER_OTLP_{suffix}")))
}

fn headers(env: Environment<'_>, url: &Url) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    let Some((name, list)) = exporter_variable(env, "HEADERS") else { return Ok(headers) };
    if let Some((other, endpoint)) = exporter_variable(env, "ENDPOINT")
        && !Url::parse(&endpoint).is_ok_and(|endpoint| endpoint.origin() == url.origin())
    {
        return Err(format!(
            "{name} may hold credentials for {other}, which names another server than \
             --otlp-endpoint; unset {other} to send the headers, or {name} to omit them"
        ));
    }
    for (number, (key, value)) in (1..).zip(pairs(&name, &list)?) {
        let invalid = || format!("item {number} of {name} is not a valid HTTP header");
        let key = HeaderName::from_bytes(key.as_bytes()).map_err(|_| invalid())?;
        let mut value = HeaderValue::from_str(&value).map_err(|_| invalid())?;
        if RESERVED.contains(&key) {
            return Err(format!("{name} cannot set the header {key}; remove it"));
        }
        value.set_sensitive(true);
        headers.insert(key, value);
    }
    Ok(headers)
}

fn resource(env: Environment<'_>) -> Result<BTreeMap<String, String>, String> {
    let own = [("service.name", "quorate"), ("service.version", env!("CARGO_PKG_VERSION"))];
    let mut resource = BTreeMap::from(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    if let Some((name, list)) = variable(env, "OTEL_RESOURCE_ATTRIBUTES") {
        resource.extend(pairs(&name, &list)?);
    }
    if let Some((name, service)) = variable(env, "OTEL_SERVICE_NAME") {
        check_size(&name, &service)?;
        resource.insert("service.name".to_owned(), service);
    }
    Ok(resource)
}

fn check_size(name: &str, value: &str) -> Result<(), String> {
    if value.len() > VARIABLE_BYTES_MAX {
        return Err(format!("{name} is over the limit of {} KiB", VARIABLE_BYTES_MAX / 1024));
    }
    Ok(())
}

/// Parses the list `key=value,key=value` in the variable `name`. It may be percent-encoded.
fn pairs(name: &str, list: &str) -> Result<Vec<(String, String)>, String> {
    check_size(name, list)?;
    let decode =
        |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
    let parse = |item: &str| {
        let (key, value) = item.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
        decode(key).zip(decode(value))
    };
    let items = (1..).zip(list.split(',').filter(|item| !item.trim().is_empty()));
    let parsed = items.map(|(number, item)| {
        parse(item).ok_or_else(|| {
            format!(
                "item {number} of {name} is not KEY=VALUE; separate items with commas, and write \
                 a comma in a value as %2C"
            )
        })
    });
    parsed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";

    fn read(endpoint: &str, env: &[(&str, &str)]) -> Result<Settings, String> {
        let lookup = |name: &str| Some(env.iter().find(|(key, _)| *key == name)?.1.to_owned());
        Settings::read(endpoint, &lookup)
    }

    #[test]
    fn traces_path_is_appended_once() {
        for (endpoint, url) in [
            ("http://localhost:4318", "http://localhost:4318/v1/traces"),
            ("https://localhost/otlp/", "https://localhost/otlp/v1/traces"),
            ("http://[::1]:4318/v1/traces", "http://[::1]:4318/v1/traces"),
        ] {
            assert_eq!(read(endpoint, &[]).unwrap().url.as_str(), url);
        }
    }

    #[test]
    fn headers_are_decoded_and_hidden_from_debug_output() {
        let list = "Authorization=Basic%20aHVudGVy+g==, x-team = a%2Cb ,";
        let settings = read("http://localhost", &[(HEADERS, list)]).unwrap();
        assert_eq!(settings.headers["authorization"], "Basic aHVudGVy+g==");
        assert_eq!(settings.headers["x-team"], "a,b");
        assert!(!format!("{settings:?}").contains("aHVudGVy"));
        let env = [(HEADERS, list), ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "a=1")];
        let headers = read("http://localhost", &env).unwrap().headers;
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn invalid_headers_are_refused_without_quoting_them() {
        let long = format!("a={}", "hunter2".repeat(3_000));
        for (list, reason) in [
            ("a=1,Authorization: hunter2", "item 2 of OTEL_EXPORTER_OTLP_HEADERS is not KEY=VALUE"),
            ("Bearer hunter2=", "not a valid HTTP header"),
            ("a=hunter2%0A", "not a valid HTTP header"),
            ("content-type=hunter2", "cannot set the header content-type"),
            (long.as_str(), "over the limit of 16 KiB"),
        ] {
            let error = read("http://localhost", &[(HEADERS, list)]).unwrap_err();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn headers_for_another_endpoint_are_refused() {
        let env = [(HEADERS, "a=1"), ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://localhost:1")];
        assert!(read("http://localhost:2", &env).unwrap_err().contains("another server"));
        assert_eq!(read("http://localhost:1/otlp", &env).unwrap().headers.len(), 1);
        assert_eq!(read("http://localhost:2", &env[1..]).unwrap().url.port(), Some(2));
    }

    #[test]
    fn service_name_overrides_the_resource_attributes() {
        let service = |env: &[(&str, &str)]| {
            read("http://localhost", env).unwrap().resource.remove("service.name").unwrap()
        };
        let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "team=etl,service.name=one");
        assert_eq!(service(&[("OTEL_SERVICE_NAME", "")]), "quorate");
        assert_eq!(service(&[attributes]), "one");
        assert_eq!(service(&[attributes, ("OTEL_SERVICE_NAME", "two")]), "two");
    }
}
