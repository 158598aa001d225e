//! One request: its typed parameters, and the forms of its answer. Names are those of 3.2.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use quorate_expression::Zone;
use quorate_model::UnixMs;
use quorate_wire::time::Time;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::Api;
use crate::failure::{Failure, Result};
use crate::options::Options;
use crate::params::Params;

pub(crate) type Answer = Result<Response>;

pub(crate) struct Call {
    pub(crate) api: Api,
    pub(crate) options: Arc<Options>,
    pub(crate) params: Params,
    /// The part `file` of an upload.
    pub(crate) file: Option<Bytes>,
}

impl Call {
    /// Portable clients send a name in the spellings of several releases.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        let regular = name.replace("DefineCode", "DefinitionCode");
        let spellings = [self.options.spell(name), self.options.misspell(name), regular];
        spellings.iter().find_map(|name| self.params.get(name)).map(String::as_str)
    }

    /// Reads a parameter that release 3.2 added, and that 3.1 ignores.
    pub(crate) fn new_text(&self, name: &str) -> Option<&str> {
        self.text(name).filter(|_| self.options.since(2))
    }

    /// Returns the same request with other values, for one item of a batch.
    pub(crate) fn with<'n>(&self, values: impl IntoIterator<Item = (&'n str, String)>) -> Self {
        let mut params = self.params.clone();
        for (name, value) in values {
            params.remove(&self.options.misspell(name));
            params.insert(self.options.spell(name), value);
        }
        params.retain(|_, value| !value.is_empty());
        Self { api: self.api.clone(), options: Arc::clone(&self.options), params, file: None }
    }

    /// Reads a list of codes or ids with commas. A repeated one counts once.
    pub(crate) fn numbers(&self, name: &str) -> Result<Vec<u64>> {
        let items = self.text(name).unwrap_or_default().split(',').map(str::trim);
        let bad = |text| self.invalid(name, &format!("cannot have `{text:.40}`; use numbers"));
        let all = items.filter(|it| !it.is_empty()).map(|it| it.parse().map_err(|_| bad(it)));
        let (mut all, mut seen) = (all.collect::<Result<Vec<u64>>>()?, HashSet::new());
        all.retain(|number| seen.insert(*number));
        Ok(all)
    }

    /// Refuses the filters that a list cannot apply, because it would return too many rows.
    pub(crate) fn refuse_filters(&self, names: &[&str]) -> Result<()> {
        let given = names.iter().find(|name| self.text(name).is_some_and(|value| value != "0"));
        given.map_or(Ok(()), |name| Err(self.invalid(name, "is not supported; leave it out")))
    }

    pub(crate) fn invalid(&self, name: &str, why: &str) -> Failure {
        Failure::bad(format!("{} {why}", self.options.spell(name)))
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.text(name).ok_or_else(|| self.invalid(name, "is required"))
    }

    /// Reads the name of a new object. An `origin` could not keep any other name whole.
    pub(crate) fn name(&self, name: &str) -> Result<&str> {
        let text = self.required(name)?.trim();
        if text.contains(char::is_control) || !(1..=255).contains(&text.chars().count()) {
            return Err(self.invalid(name, "must have 1 to 255 printable characters"));
        }
        Ok(text)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let bad = |text| self.invalid(name, &format!("cannot be `{text:.40}`; use a whole number"));
        self.text(name).map(|text| text.trim().parse().map_err(|_| bad(text))).transpose()
    }

    pub(crate) fn required_number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.number(name)?.ok_or_else(|| self.invalid(name, "is required"))
    }

    /// Reads an optional id or code. Clients send 0 or -1 for none.
    pub(crate) fn reference(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.number::<i64>(name)?.filter(|&it| it > 0).map(i64::unsigned_abs))
    }

    /// Reads one of the supported values. The first is the default.
    pub(crate) fn choice(&self, name: &str, values: &[&'static str]) -> Result<&'static str> {
        let given = self.text(name).unwrap_or(values[0]);
        values.iter().copied().find(|value| *value == given).ok_or_else(|| {
            self.invalid(
                name,
                &format!("`{given:.40}` is not supported; use {}", values.join(", ")),
            )
        })
    }

    /// Reads JSON text. The error has no part of it, because it may hold a password.
    pub(crate) fn json<T: DeserializeOwned>(&self, name: &str, shape: &str) -> Result<Option<T>> {
        serde_json::from_str(self.text(name).unwrap_or("null")).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            self.invalid(
                name,
                &format!("must be {shape} in JSON; see line {line}, column {column}"),
            )
        })
    }

    pub(crate) fn read_time(&self, name: &str, text: &str) -> Result<Time> {
        let at = self.options.zone.unix_ms(&text.trim().replacen(' ', "T", 1));
        let why = format!("cannot be `{text:.40}`; use a time like 2026-11-20 09:30:00");
        at.map(|at| Time(UnixMs(at))).ok_or_else(|| self.invalid(name, &why))
    }

    /// Reads `startDate` and `endDate`. The end includes its whole second.
    pub(crate) fn period(&self) -> Result<RangeInclusive<UnixMs>> {
        let read = |name| self.text(name).map(|text| self.read_time(name, text)).transpose();
        let end = read("endDate")?.map_or(u64::MAX, |end| end.0.0 + 999);
        Ok(read("startDate")?.map_or(UnixMs(0), |start| start.0)..=UnixMs(end))
    }

    /// Whether `text` contains the value of a search parameter, if it is given.
    pub(crate) fn finds(&self, name: &str, text: &str) -> bool {
        self.text(name).is_none_or(|part| text.to_lowercase().contains(&part.to_lowercase()))
    }

    pub(crate) fn paging(&self) -> Result<Paging> {
        let positive = |name| match self.required_number::<u32>(name)? {
            0 => Err(self.invalid(name, "must be at least 1")),
            number => Ok(number as usize),
        };
        Ok(Paging { number: positive("pageNo")?, size: positive("pageSize")? })
    }

    /// Answers with one page of a whole list.
    pub(crate) fn page_of(&self, rows: &[Value]) -> Answer {
        let paging = self.paging()?;
        Ok(paging.answer(paging.of(rows), rows.len()))
    }

    pub(crate) fn time(&self, time: Time) -> String {
        local_time(&self.options.zone, time)
    }

    /// Translates the keys of an object, but not those of nested ones, which may be a user's.
    pub(crate) fn record(&self, object: Value) -> Value {
        let Value::Object(fields) = object else { return object };
        fields.into_iter().map(|(key, value)| (self.options.spell(&key), value)).collect()
    }

    /// The answer to a change of a release state.
    pub(crate) fn released(&self) -> Response {
        success(self.options.since(2).then_some(true))
    }
}

pub(crate) fn local_time(zone: &Zone, time: Time) -> String {
    format!("{:.19}", zone.date_time(time.0.0)).replacen('T', " ", 1)
}

/// Adds the fields of `more` to an object.
pub(crate) fn merged(mut object: Value, more: Value) -> Value {
    if let (Some(fields), Value::Object(more)) = (object.as_object_mut(), more) {
        fields.extend(more);
    }
    object
}

fn envelope(content: impl Into<Value>) -> Value {
    json!({"code": 0, "msg": "success", "data": content.into(), "failed": false, "success": true})
}

pub(crate) fn success(content: impl Into<Value>) -> Response {
    Json(envelope(content)).into_response()
}

/// The answer to a change of a definition, with the importer's findings.
pub(crate) fn saved(status: StatusCode, content: Value, findings: &[String]) -> Response {
    let mut envelope = envelope(content);
    if !findings.is_empty() {
        envelope["warnings"] = findings.into();
    }
    (status, Json(envelope)).into_response()
}

#[derive(Clone, Copy)]
pub(crate) struct Paging {
    number: usize,
    size: usize,
}

impl Paging {
    /// The number of rows up to the end of the page.
    pub(crate) fn end(self) -> usize {
        self.number * self.size
    }

    pub(crate) fn of<T>(self, rows: &[T]) -> &[T] {
        &rows[(self.end() - self.size).min(rows.len())..self.end().min(rows.len())]
    }

    pub(crate) fn answer(self, page: &[Value], total: usize) -> Response {
        success(json!({
            "totalList": page, "total": total, "totalPage": total.div_ceil(self.size).max(1),
            "pageSize": self.size, "currentPage": self.number, "pageNo": self.end() - self.size,
        }))
    }
}
