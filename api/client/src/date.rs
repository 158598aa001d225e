//! Lists the state of a workflow's logical dates.

use quorate_wire::page::Page;
use quorate_wire::request::ImportDateRequest;
use quorate_wire::view::{DateView, Started};
use reqwest::Method;

use crate::request::Request;
use crate::{Client, Error, workflow};

/// The dates to list. Build it with `..DateQuery::default()`, because later releases may add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DateQuery {
    /// The first day or time. Without a UTC offset, it is in the workflow's time zone.
    pub from: Option<String>,
    /// The last day or time, inclusive.
    pub to: Option<String>,
    /// Dates in any of these states, or `stale`. Empty means all.
    pub states: Vec<String>,
    /// Whether to include every task of each date.
    pub tasks: bool,
    /// The page size.
    pub limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

impl Client {
    /// Records the result that a date had in another scheduler.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn import_date(
        &self,
        name: &str,
        result: &ImportDateRequest,
    ) -> Result<Started, Error> {
        let request = Request::write(Method::POST, format!("{}/dates", workflow::path(name)));
        self.view(request.json(result)).await
    }

    /// Lists a page of dates, newest first. A page can be short and still not be the last one.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn dates(&self, name: &str, query: &DateQuery) -> Result<Page<DateView>, Error> {
        let mut request = self
            .read(format!("{}/dates", workflow::path(name)))
            .query_if("from", query.from.as_ref())
            .query_if("to", query.to.as_ref())
            .query_if("tasks", query.tasks.then_some(true))
            .query_if("limit", query.limit)
            .query_if("page_token", query.page_token.as_ref());
        for state in &query.states {
            request = request.query("state", state);
        }
        self.view(request).await
    }
}
