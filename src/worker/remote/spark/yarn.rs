//! Cluster mode on YARN, through the REST API of the ResourceManager.
//!
//! An application has two tags. One identifies the job. The other is common to the jobs of this
//! Quorate cluster, and selects the applications of the shared poll.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use hyper::StatusCode;
use quorate_runtime::http::Response;
use quorate_runtime::http::failure::Failure;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::cluster::{Cluster, Search};
use super::driver_log::{TRIES, note_gap};
use super::launcher::{Launcher, digest, installation_command};
use super::spec::Properties;
use super::web::{self, POLL_INTERVAL, Poll, Web};
use super::{Shared, yarn_site};
use crate::remote::{End, Handle, Program, Stream};

const APPS: &str = "/ws/v1/cluster/apps";

/// The states of an application that has not finished.
const ACTIVE: &str = "NEW,NEW_SAVING,SUBMITTED,ACCEPTED,RUNNING";

const MAX_ATTEMPTS: &str = "spark.yarn.maxAppAttempts";

/// How much of the end of the driver's stdout and of its stderr is copied.
const LOG_BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct App {
    id: String,
    state: String,
    final_status: Option<String>,
    user: Option<String>,
    queue: Option<String>,
    diagnostics: Option<String>,
    application_tags: Option<String>,
    /// With ACLs, this field and those below are empty or 0 unless the caller may view the
    /// application.
    am_container_logs: Option<String>,
    started_time: Option<i64>,
    #[serde(rename = "numAMContainerPreempted")]
    preemptions: Option<i64>,
}

impl App {
    /// Returns the address of the latest driver's NodeManager, and the id of its container.
    fn container(&self) -> Option<(&str, &str)> {
        let (node, rest) = self.am_container_logs.as_deref()?.split_once("/node/containerlogs/")?;
        Some((node, rest.split('/').next().filter(|id| web::is_plain(id))?))
    }

    /// Returns YARN's number for the latest driver. A container's id ends with `_ATTEMPT_NUMBER`.
    fn attempt(&self) -> u32 {
        self.container().and_then(|(_, id)| id.rsplit('_').nth(1)?.parse().ok()).unwrap_or(1)
    }

    fn has_log_address(&self) -> bool {
        self.am_container_logs.as_deref().is_some_and(|page| !page.is_empty())
    }

    /// Whether a driver may have run, although the response has no log address.
    fn is_log_withheld(&self) -> bool {
        !self.has_log_address() && (self.state == "FINISHED" || self.started_time == Some(0))
    }

    fn owner(&self) -> &str {
        self.user.as_deref().unwrap_or_default()
    }

    fn end(&self) -> Option<End> {
        let (id, state) = (&self.id, self.state.as_str());
        // An application that reports its own failure is `FINISHED` too.
        let status = self.final_status.as_deref().filter(|_| state == "FINISHED").unwrap_or(state);
        match (state, status) {
            ("FINISHED", "SUCCEEDED") => Some(End::Exited(0)),
            ("FINISHED" | "FAILED" | "KILLED", _) => {
                Some(End::Failed(format!("{id} ended as {status}{}", self.details(4_096))))
            }
            _ => None,
        }
    }

    /// Returns why the application is not running, or nothing if it is.
    fn status(&self) -> String {
        if self.state == "RUNNING" {
            return String::new();
        }
        let (state, queue) = (&self.state, self.queue.as_deref().unwrap_or_default());
        format!("the application is {state} in the YARN queue {queue}{}", self.details(300))
    }

    fn details(&self, chars_max: usize) -> String {
        let text = self.diagnostics.as_deref().unwrap_or_default().trim();
        let start: String = text.chars().take(chars_max).collect();
        if start.is_empty() { start } else { format!(": {start}") }
    }
}

/// Reads a list of applications. An empty one is `{"apps": null}` or `{"apps": {}}`.
fn apps(response: &Response) -> Result<Vec<App>, Failure> {
    #[derive(Deserialize)]
    struct Body {
        // The key is required, so that the JSON of another server is not an empty list.
        #[serde(deserialize_with = "Option::deserialize")]
        apps: Option<List>,
    }
    #[derive(Deserialize)]
    struct List {
        #[serde(default)]
        app: Vec<App>,
    }
    Ok(web::json::<Body>(response)?.apps.map(|list| list.app).unwrap_or_default())
}

/// A ResourceManager and its standbys, shared by all jobs there.
pub(super) struct ResourceManager {
    web: Web,
    /// The user who submits the jobs.
    user: String,
    /// The active applications, by id.
    poll: Poll<HashMap<String, App>>,
}

impl ResourceManager {
    async fn active(&self, tag: &str) -> Result<Arc<HashMap<String, App>>, Failure> {
        let filter = format!("states={ACTIVE}&applicationTags={tag}&deSelects=resourceRequests");
        let by_id = async {
            Ok(self.list(&filter).await?.into_iter().map(|app| (app.id.clone(), app)).collect())
        };
        self.poll.next(by_id).await
    }

    async fn list(&self, filter: &str) -> Result<Vec<App>, Failure> {
        self.web.ask(&format!("{APPS}?{filter}&{}", user_query(&self.user)), None, apps).await
    }

    /// Returns `None` if the ResourceManager does not know the id.
    async fn app(&self, id: &str, user: &str) -> Result<Option<App>, Failure> {
        #[derive(Deserialize)]
        struct Body {
            app: App,
        }
        let read = |response: &Response| {
            // A gateway with a wrong path responds with 404 too.
            if response.status == StatusCode::NOT_FOUND && response.text().contains(id) {
                return Ok(None);
            }
            Ok(Some(web::json::<Body>(response)?.app))
        };
        self.web.ask(&format!("{APPS}/{id}?{}", user_query(user)), None, read).await
    }

    async fn listed(&self, id: &str) -> Result<App, Failure> {
        let unknown = || Failure::transient(forgotten(id));
        let app = self.app(id, &self.user).await?.ok_or_else(unknown)?;
        if !app.is_log_withheld() || app.owner() == self.user {
            return Ok(app);
        }
        // A wrapper of `spark-submit` or another worker has submitted the job as another user.
        self.app(id, app.owner()).await?.ok_or_else(unknown)
    }

    /// Downloads the end of a log file of the driver's container.
    async fn log(&self, app: &App, file: &str) -> Result<String, Failure> {
        let page = app.am_container_logs.as_deref().unwrap_or_default();
        let unknown = || Failure::permanent(format!("unexpected address {page:?}"));
        let (node, container) = app.container().ok_or_else(unknown)?;
        let query = format!("size=-{LOG_BYTES_MAX}&{}", user_query(app.owner()));
        let url = format!("{node}/ws/v1/node/containerlogs/{container}/{file}?{query}");
        let response = self.web.send(&url, None).await?;
        web::check(&response)?;
        let text = response.text();
        if text.starts_with("Can not find logs") {
            return Err(Failure::transient("the logs are not aggregated yet"));
        }
        Ok(text)
    }
}

fn forgotten(id: &str) -> String {
    format!("the ResourceManager no longer lists {id}")
}

/// With Hadoop's simple authentication, a request names its user.
fn user_query(user: &str) -> String {
    url::form_urlencoded::Serializer::new(String::new()).append_pair("user.name", user).finish()
}

/// Removes the header and the footer that Hadoop adds to a log file. Also returns whether the start
/// of the file is missing.
fn log_contents<'a>(body: &'a str, file: &str) -> (&'a str, bool) {
    let body = body.split_once(&format!("End of LogType:{file}")).map_or(body, |(start, _)| start);
    let framed = body.split_once("LogContents:\n").filter(|_| body.starts_with("Container: "));
    let Some((head, text)) = framed else { return (body, false) };
    let size = head.lines().find_map(|line| line.strip_prefix("LogLength:")?.trim().parse().ok());
    if size.is_some_and(|size: usize| size > LOG_BYTES_MAX) {
        // The first line is cut, and may start with a part of a secret, which cannot be masked.
        return (text.split_once('\n').map_or("", |(_, rest)| rest), true);
    }
    (text, false)
}

/// One job on YARN.
pub(super) struct Yarn {
    launcher: Arc<Launcher>,
    shared: Arc<Shared>,
    server: Option<Arc<ResourceManager>>,
    job_tag: String,
    common_tag: String,
    /// The number of log files that were copied.
    copied: usize,
}

impl Yarn {
    pub(super) fn new(launcher: Arc<Launcher>, shared: Arc<Shared>) -> Self {
        let job_tag = format!("quorate-job-{}", launcher.mark());
        let common_tag = format!("quorate-{}", digest(launcher.context.cluster()));
        Self { launcher, shared, server: None, job_tag, common_tag, copied: 0 }
    }

    async fn server(&mut self) -> Result<Arc<ResourceManager>, Failure> {
        if let Some(server) = &self.server {
            return Ok(Arc::clone(server));
        }
        let spec = &self.launcher.spec;
        let mut urls = spec.web_urls.clone();
        if urls.is_empty() {
            let site = self.launcher.yarn_site().await.map_err(|reason| {
                Failure::permanent(format!("could not read yarn-site.xml: {reason}"))
            })?;
            urls = yarn_site::web_urls(&site, &spec.conf);
        }
        if urls.is_empty() {
            return Err(Failure::permanent(
                "found no address of the ResourceManager; set `web_url`, or set HADOOP_CONF_DIR in \
                 `env` to the folder of yarn-site.xml",
            ));
        }
        let web = Web::new("the ResourceManager", &urls, &spec.web_headers, &self.shared.allowed);
        let (web, user) = (web.map_err(Failure::permanent)?, self.user().await?);
        // A cookie must not serve a job that has another ticket, or none.
        let context = &self.launcher.context;
        let project = context.project();
        let login = (&project.escort.kerberos, &project.setup, context.env().get("KRB5CCNAME"));
        let identity = format!("{:?}", (&user, context.namespace(), login));
        let key = (urls, spec.web_headers.clone(), Some(identity));
        let server = ResourceManager { web, user, poll: Poll::new() };
        let server = self.shared.resource_managers.share(key, server);
        server.web.sign_ins.offer(&self.launcher);
        Ok(Arc::clone(self.server.insert(server)))
    }

    /// Returns the user as whom `spark-submit` creates the application.
    async fn user(&self) -> Result<String, Failure> {
        if let Some(user) = &self.launcher.spec.proxy_user {
            return Ok(user.clone());
        }
        let found = self.launcher.helper(Program::new(installation_command(&["hadoop-user"])));
        found.await.map_err(|reason| {
            Failure::permanent(format!("could not determine the Hadoop user: {reason}"))
        })
    }

    /// Whether YARN starts a second driver although the task allows one. Before Hadoop 2.8.2, a
    /// driver that was preempted or lost its node does not count as an attempt.
    fn exceeds_attempts(&self, app: &App) -> bool {
        self.launcher.spec.conf.get(MAX_ATTEMPTS).is_none_or(|limit| limit.trim() == "1")
            && (app.attempt() > 1 || app.preemptions > Some(0))
    }

    /// Polls until the application has finished or `must_stop`. Only that needs a request of its
    /// own.
    async fn await_end(
        &self,
        server: &ResourceManager,
        id: &str,
        must_stop: impl Fn(&App) -> bool,
    ) -> Result<App, Failure> {
        loop {
            let app = server.listed(id).await?;
            if app.end().is_some() || must_stop(&app) {
                return Ok(app);
            }
            self.launcher.context.set_status(&app.status());
            while let Some(app) = server.active(&self.common_tag).await?.get(id)
                && !must_stop(app)
            {
                self.launcher.context.set_status(&app.status());
            }
        }
    }

    /// Kills the application unless it has finished, and completes the task log.
    async fn conclude(&mut self, server: &ResourceManager, mut app: App) -> Result<App, Failure> {
        while app.end().is_none() {
            self.kill(server, &app).await?;
            let end = timeout(15 * POLL_INTERVAL, self.await_end(server, &app.id, |_| false)).await;
            app = end.unwrap_or(Ok(app))?;
        }
        self.copy_logs(server, &app).await;
        if app.attempt() > 1 {
            self.launcher.context.note(&format!(
                "YARN made {} attempts to run the driver, so work may have been repeated; the \
                 output is that of the last attempt",
                app.attempt()
            ));
        }
        Ok(app)
    }

    /// Copies the driver's output. A NodeManager cannot send a file from an offset, so this happens
    /// once, at the end.
    async fn copy_logs(&mut self, server: &ResourceManager, app: &App) {
        let context = &self.launcher.context;
        let fix = format!("run `yarn logs -applicationId {}`", app.id);
        if app.is_log_withheld() {
            let reason = "the ResourceManager withheld its address; add the user of the worker's \
                          requests to spark.ui.view.acls";
            note_gap(context, &format!("{reason}, or {fix}"));
        }
        if !app.has_log_address() {
            return;
        }
        let _permit = self.shared.downloads.acquire().await;
        let files = [("stdout", Stream::Stdout), ("stderr", Stream::Stderr)];
        for (file, stream) in files.into_iter().skip(self.copied) {
            let mut body = server.log(app, file).await;
            // The file is briefly unavailable while YARN aggregates it.
            for _ in 1..TRIES {
                if body.is_err() {
                    sleep(POLL_INTERVAL).await;
                    body = server.log(app, file).await;
                }
            }
            match body.as_deref().map(|body| log_contents(body, file)) {
                Ok((text, is_cut)) => {
                    if is_cut {
                        note_gap(context, &format!("{file} is over {LOG_BYTES_MAX} bytes; {fix}"));
                    }
                    context.log(stream, text.as_bytes());
                }
                Err(failure) => note_gap(context, &format!("{file}: {}; {fix}", failure.message())),
            }
            self.copied += 1;
        }
    }

    async fn kill(&self, server: &ResourceManager, app: &App) -> Result<(), Failure> {
        let path = format!("{APPS}/{}/state?{}", app.id, user_query(app.owner()));
        let sent = server.web.ask(&path, Some(r#"{"state":"KILLED"}"#), web::check).await;
        let Err(failure) = sent else { return Ok(()) };
        if failure.is_transient() {
            return Err(failure);
        }
        // A Kerberos cluster refuses an anonymous request, but `yarn` has the task's ticket.
        let program = Program::new(["yarn", "application", "-kill", &app.id]);
        self.launcher.helper(program).await.map(drop).map_err(|reason| {
            let (id, refusal) = (&app.id, failure.message());
            Failure::transient(format!("could not kill {id}: {refusal}; `yarn` failed: {reason}"))
        })
    }
}

#[async_trait]
impl Cluster for Yarn {
    fn properties(&self) -> Properties {
        let mut conf = self.launcher.spec.conf.clone();
        let own = conf.remove("spark.yarn.tags").filter(|tags| !tags.trim().is_empty());
        let tags = own.into_iter().chain([self.common_tag.clone(), self.job_tag.clone()]);
        conf.insert("spark.yarn.tags".to_owned(), tags.collect::<Vec<_>>().join(","));
        conf.insert("spark.yarn.submit.waitAppCompletion".to_owned(), "false".to_owned());
        conf.entry(MAX_ATTEMPTS.to_owned()).or_insert_with(|| "1".to_owned());
        conf
    }

    async fn begin_submission(&mut self) -> Result<(), Failure> {
        self.server().await?.active(&self.common_tag).await.map(drop)
    }

    async fn search(&mut self, known: Option<&Handle>, _: bool) -> Result<Search, Failure> {
        let (server, tag) = (self.server().await?, &self.job_tag);
        let mut found = match known {
            Some(handle) => server.app(&handle.id, &server.user).await?.into_iter().collect(),
            None => server.list(&format!("applicationTags={tag}")).await?,
        };
        // A server that ignores the filter must not make the worker adopt another application.
        found.retain(|app| {
            let mut tags = app.application_tags.as_deref().unwrap_or_default().split(',');
            web::is_plain(&app.id) && tags.any(|one| one.trim() == tag)
        });
        let base = server.web.base();
        // There can be several after `if_not_found: submit`. An active one matters most.
        Ok(match (found.into_iter().max_by_key(|app| app.end().is_none()), known) {
            (Some(App { id, .. }), _) => {
                Search::Present(Handle { link: Some(format!("{base}/cluster/app/{id}")), id })
            }
            (None, Some(handle)) => Search::Missing(forgotten(&handle.id)),
            (None, None) => Search::Missing(format!(
                "the ResourceManager at {base} lists no application with the tag {tag} for the \
                 user {:?}",
                server.user
            )),
        })
    }

    async fn follow(&mut self, id: &str) -> Result<End, Failure> {
        let server = self.server().await?;
        let app = self.await_end(&server, id, |app| self.exceeds_attempts(app)).await?;
        let app = self.conclude(&server, app).await?;
        if app.state == "KILLED" && self.exceeds_attempts(&app) {
            return Ok(End::Failed(format!(
                "{id} was killed, because it lost its driver and YARN would run it again; to allow \
                 that, set `retry` or raise {MAX_ATTEMPTS}"
            )));
        }
        app.end().ok_or_else(|| Failure::transient(app.status()))
    }

    async fn cancel(&mut self, id: &str) -> Result<End, Failure> {
        let server = self.server().await?;
        let app = self.conclude(&server, server.listed(id).await?).await?;
        Ok(app.end().filter(|_| app.state != "KILLED").unwrap_or(End::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_finished_and_succeeded_application_succeeds() {
        let end = |state: &str, status: &str| {
            let app = json!({"id": "a", "state": state, "finalStatus": status, "diagnostics": "x"});
            serde_json::from_value::<App>(app).unwrap().end()
        };
        let failed = |status: &str| Some(End::Failed(format!("a ended as {status}: x")));
        assert_eq!(end("FINISHED", "SUCCEEDED"), Some(End::Exited(0)));
        assert_eq!(end("RUNNING", "SUCCEEDED"), None);
        assert_eq!(end("FINISHED", "FAILED"), failed("FAILED"));
        assert_eq!(end("FINISHED", "UNDEFINED"), failed("UNDEFINED"));
        assert_eq!(end("KILLED", "SUCCEEDED"), failed("KILLED"));
    }

    #[test]
    fn log_frame_is_removed() {
        let framed = |size: usize| {
            format!(
                "Container: c on n\nLogLength:{size}\nLogContents:\na\nb\nEnd of LogType:stdout.\n"
            )
        };
        assert_eq!(log_contents(&framed(4), "stdout"), ("a\nb\n", false));
        assert_eq!(log_contents(&framed(LOG_BYTES_MAX + 1), "stdout"), ("b\n", true));
        assert_eq!(log_contents("End of LogType:stdout.\n***\n", "stdout"), ("", false));
        assert_eq!(log_contents("plain\n", "stdout"), ("plain\n", false));
    }
}
