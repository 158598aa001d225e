//! Lists the state of a workflow's logical dates.

use quorate_wire::page::Page;
use quorate_wire::request::ImportDateRequest;
use quorate_wire::view::{DateNumbersView, DateView, Started};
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

impl DateQuery {
    fn select(&self, request: Request) -> Request {
        let request = request
            .query_if("from", self.from.as_ref())
            .query_if("to", self.to.as_ref())
            .query_if("limit", self.limit)
            .query_if("page_token", self.page_token.as_ref());
        self.states.iter().fold(request, |request, state| request.query("state", state))
    }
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

    /// Lists the numeric outputs and row counts of a page of dates, newest first, for one task or
    /// all. `query.tasks` has no effect.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn numbers(
        &self,
        name: &str,
        task: Option<&str>,
        query: &DateQuery,
    ) -> Result<Page<DateNumbersView>, Error> {
        let request = self.read(format!("{}/numbers", workflow::path(name))).query_if("task", task);
        self.view(query.select(request)).await
    }

    /// Lists a page of dates, newest first. A page can be short and still not be the last one.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn dates(&self, name: &str, query: &DateQuery) -> Result<Page<DateView>, Error> {
        let request = self.read(format!("{}/dates", workflow::path(name)));
        let request = query.select(request).query_if("tasks", query.tasks.then_some(true));
        self.view(request).await
    }
}
