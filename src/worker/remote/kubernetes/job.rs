//! One attempt's view of its Kubernetes Job.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hyper::Method;
use serde::Deserialize as _;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::api::{Api, Error, parse};
use super::log::Log;
use super::manifest::{Params, Task, given};
use super::objects::{
    self, CREATED, List, OWNER_LABEL, Object, Pod, STARTED, STATE_ANNOTATION, Warning, escaped,
};
use super::view::{View, describe_exit, failed_container};
use super::watch::Subscription;
use super::{Clusters, delete};
use crate::remote::{End, Fault, Found, Handle, Job, JobContext, Traits};

/// How long a finished task waits for the rest of its log, which may hold `::output` lines.
const LOG_WAIT: Duration = Duration::from_secs(120);
const LOG_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The number of characters of the namespace's UID that identify the cluster.
const SITE_CHARS: usize = 8;

/// The committed id of a Job: `NAMESPACE/UID@SITE`.
struct Id<'h> {
    namespace: &'h str,
    uid: &'h str,
    /// The start of the namespace's UID.
    site: &'h str,
}

impl<'h> Id<'h> {
    fn of(handle: &'h Handle) -> Result<Self, String> {
        let invalid = || format!("{:?} is not the id of a Kubernetes Job", handle.id);
        let (namespace, rest) = handle.id.split_once('/').ok_or_else(invalid)?;
        let (uid, site) = rest.split_once('@').ok_or_else(invalid)?;
        Ok(Self { namespace, uid, site })
    }

    fn handle(&self) -> Handle {
        Handle { id: format!("{}/{}@{}", self.namespace, self.uid, self.site), link: None }
    }
}

/// The parts of an attempt that never change, and the requests that need only those.
struct Target {
    clusters: Arc<Clusters>,
    api: Arc<Api>,
    context: Arc<JobContext>,
    params: Params,
}

/// A Kubernetes Job, as one attempt sees it.
pub(super) struct KubernetesJob {
    target: Target,
    subscription: Option<Subscription>,
    /// The namespace and its site, from `prepare`.
    prepared: Option<(String, String)>,
    view: View,
    log: Option<Log>,
    log_deadline: Option<Instant>,
    /// Why the Job cannot be started. It is deleted, and the attempt fails.
    refusal: Option<String>,
}

#[async_trait]
impl Job for KubernetesJob {
    fn traits(&self) -> Traits {
        Traits::default()
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        let trusted = self.target.context.require_trust("the worker's Kubernetes credentials");
        trusted.map_err(Fault::Refused)?;
        let prepared = self.check_access().await;
        self.prepared = Some(prepared.map_err(|error| fault(&error, Fault::Unreachable))?);
        Ok(())
    }

    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        let Some(handle) = known else { return self.target.find_by_name().await };
        let id = Id::of(handle)?;
        self.target.clusters.namespace(&self.target.api, Some(id.namespace)).await?;
        let is_present = self.target.job(&id).await?.is_some()
            || !self.target.pods(&id).await?.is_empty()
            || !self.view.pods.is_empty()
            || self.refusal.is_some();
        Ok(if is_present {
            Found::Present(handle.clone())
        } else {
            Found::Gone("the Job was deleted before its result was recorded".to_owned())
        })
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        if self.prepared.is_none() {
            self.prepare().await?;
        }
        let (namespace, site) = self.prepared.take().unwrap_or_default();
        let Target { api, params, .. } = &self.target;
        let job = params.job(&self.target.task()).map_err(Fault::Refused)?;
        // Without strict validation, the server would drop a misspelled field of the pod template.
        let path = format!("{}?fieldValidation=Strict", objects::jobs(&namespace));
        let created = api.write(Method::POST, &path, &job).await;
        let created = created.and_then(|bytes| parse::<Object>(&bytes));
        let uid = created.map_err(|error| fault(&error, Fault::Unknown))?.metadata.uid;
        Ok(Id { namespace: &namespace, uid: &uid, site: &site }.handle())
    }

    async fn follow(&mut self, handle: &Handle) -> Result<End, String> {
        self.await_end(&Id::of(handle)?, false).await
    }

    /// The pod's own `terminationGracePeriodSeconds` applies.
    async fn cancel(&mut self, handle: &Handle, _: Duration) -> Result<End, String> {
        self.await_end(&Id::of(handle)?, true).await
    }

    async fn remove(&mut self, handle: &Handle) -> Result<(), String> {
        let id = Id::of(handle)?;
        let path = self.target.job_path(id.namespace);
        Ok(delete(&self.target.api, &path, id.uid, "Background").await?)
    }
}

fn fault(error: &Error, otherwise: fn(String) -> Fault) -> Fault {
    let reason = error.to_string();
    if error.is_refusal() {
        Fault::Refused(reason)
    } else if error.is_quota() {
        Fault::Full(reason)
    } else if matches!(error, Error::Plugin(_)) {
        Fault::Unreachable(reason)
    } else {
        otherwise(reason)
    }
}

impl KubernetesJob {
    pub(super) fn new(clusters: Arc<Clusters>, context: Arc<JobContext>) -> Result<Self, String> {
        if context.has_secret_in_params() {
            return Err("a secret cannot be used under `kubernetes`, because anyone who can read \
                        the Job would see it; pass it with `env`"
                .to_owned());
        }
        let params = Params::deserialize(context.params())
            .map_err(|error| format!("invalid `kubernetes` parameters: {error}"))?;
        let api = clusters.api(given(params.context.as_deref()));
        Ok(Self {
            target: Target { clusters, api, context, params },
            subscription: None,
            prepared: None,
            view: View::default(),
            log: None,
            log_deadline: None,
            refusal: None,
        })
    }

    /// Checks that a Job could be followed. Returns its namespace and site.
    async fn check_access(&mut self) -> Result<(String, String), Error> {
        let namespace = self.target.namespace().await?;
        let site = self.target.site(&namespace).await?;
        self.subscribe(&namespace).ready().await?;
        Ok((namespace, site))
    }

    fn subscribe(&mut self, namespace: &str) -> &mut Subscription {
        let Target { clusters, api, context, .. } = &self.target;
        self.subscription.get_or_insert_with(|| clusters.subscribe(api, namespace, context))
    }

    /// Starts or deletes the Job, and waits until it is over.
    async fn await_end(&mut self, id: &Id<'_>, is_cancelled: bool) -> Result<End, String> {
        // A watch that fails is shown in the status, and its recovery causes a read.
        drop(self.subscribe(id.namespace).ready().await);
        let (mut must_read, mut has_started, mut has_deleted) = (true, false, false);
        loop {
            let is_fresh = self.update(id, std::mem::take(&mut must_read)).await?;
            let is_stopping = is_cancelled || self.refusal.is_some();
            match self.view.end(self.target.params.container(), is_stopping) {
                Some(_) if self.view.needs_proof() && !is_fresh => must_read = true,
                Some(End::Exited(0))
                    if self.view.pod().is_none_or(|it| it.was_interrupted.is_none()) =>
                {
                    let end = self.target.end_by_events(id).await?;
                    return Ok(self.finish(id, end).await);
                }
                Some(end) => return Ok(self.finish(id, end).await),
                None if is_stopping => {
                    has_deleted = self.stop(id, has_deleted).await?;
                    self.await_change(id).await;
                }
                None if !has_started && self.view.job.as_ref().is_some_and(is_startable) => {
                    has_started = true;
                    self.start(id).await?;
                }
                None => self.await_change(id).await,
            }
        }
    }

    /// Applies the changes from the watches. Returns whether it also read the objects directly.
    async fn update(&mut self, id: &Id<'_>, must_read: bool) -> Result<bool, Error> {
        let changes = self.subscribe(id.namespace).take();
        if let Some(job) = changes.job.filter(|job| job.metadata.uid == id.uid) {
            self.view.job = Some(job);
        }
        for pod in changes.pods.into_iter().filter(|pod| pod.metadata.labels.owner == id.uid) {
            self.view.put(pod);
        }
        self.view.warning = changes.warning.or_else(|| self.view.warning.take());
        if !must_read && !changes.must_read {
            return Ok(false);
        }
        // The Job comes first: once it is over or gone, the list of pods cannot grow.
        self.view.job = self.target.job(id).await?;
        if self.view.job.as_ref().is_some_and(objects::Job::is_unstarted) {
            return Ok(true);
        }
        self.view.put_all(self.target.pods(id).await?);
        let pending = match self.view.pod() {
            Some(pod) => (pod.status.phase == "Pending").then_some(pod.metadata.uid.as_str()),
            None => self.view.job.as_ref().map(|_| id.uid),
        };
        if let Some(uid) = pending.filter(|_| self.view.warning.is_none()) {
            self.view.warning = self.target.last_warning(id.namespace, uid).await;
        }
        Ok(true)
    }

    async fn start(&mut self, id: &Id<'_>) -> Result<(), Error> {
        match self.target.start(id).await {
            // A failed test in the patch gives 422, and a deleted Job 404. Both need a new read.
            Err(error @ Error::Status { code: 400 | 403, .. }) if error.is_refusal() => {
                self.refusal = Some(format!("cannot start the Job: {error}"));
                Ok(())
            }
            done => done,
        }
    }

    /// Deletes the Job, or the pods that it has left. Returns whether the Job's deletion was sent.
    async fn stop(&mut self, id: &Id<'_>, has_deleted: bool) -> Result<bool, Error> {
        let api = &self.target.api;
        if self.view.job.is_none() {
            let pods = objects::core(id.namespace, "pods");
            for pod in self.view.pods.iter().filter(|it| !it.is_gone && !it.metadata.is_deleted()) {
                let path = format!("{pods}/{}", escaped(&pod.metadata.name));
                delete(api, &path, &pod.metadata.uid, "Background").await?;
            }
        } else if !has_deleted && !self.view.has_ended_by_itself() {
            // In the foreground, the Job exists until its pods are gone.
            delete(api, &self.target.job_path(id.namespace), id.uid, "Foreground").await?;
            return Ok(true);
        }
        Ok(has_deleted)
    }

    /// Shows the status and copies the log, until a watch has news.
    async fn await_change(&mut self, id: &Id<'_>) {
        self.select_log(id.namespace);
        let Target { api, context, .. } = &self.target;
        let Some(subscription) = &mut self.subscription else { return };
        match subscription.failure() {
            // The watches retry by themselves, so the driver cannot time this outage.
            Some(error) => {
                context.show(&error.to_string(), context.services.engine_timeout.is_some())
            }
            None => context.set_status(&self.view.status()),
        }
        match &mut self.log {
            Some(log) => tokio::select! {
                () = log.follow(api, context) => {}
                () = subscription.changed() => {}
            },
            None => subscription.changed().await,
        }
    }

    /// Points the log at the current pod, once its container has started.
    fn select_log(&mut self, namespace: &str) {
        let main = self.target.params.container();
        if let Some(pod) = self.view.pod().filter(|pod| pod.has_run(main))
            && self.log.as_ref().is_none_or(|log| log.pod != pod.metadata.name)
        {
            self.log = Some(Log::new(namespace, &pod.metadata.name, main));
        }
    }

    /// Completes the task log of a finished Job.
    async fn finish(&mut self, id: &Id<'_>, end: End) -> End {
        self.select_log(id.namespace);
        let copied = self.finish_log(end == End::Exited(0)).await;
        if end == End::Stopped {
            return self.refusal.clone().map_or(end, End::Failed);
        }
        let Target { api, context, params, .. } = &self.target;
        let missing = match copied {
            Err(error) => Some(error.to_string()),
            Ok(()) if self.log.is_none() && end == End::Exited(0) => {
                Some("the pod no longer exists".to_owned())
            }
            Ok(()) => None,
        };
        if let Some(reason) = missing {
            context.note(&format!("the log and the outputs may be incomplete: {reason}"));
        }
        let Some(pod) = self.view.pod().filter(|_| end != End::Exited(0)) else { return end };
        if let Some((container, exit)) = failed_container(pod, params.container()) {
            if container.name != params.container() {
                let mut log = Log::new(id.namespace, &pod.metadata.name, &container.name);
                if let Err(error) = log.finish(api, context).await {
                    context.note(&format!("the log of {} is incomplete: {error}", container.name));
                }
            }
            let deleted = if pod.metadata.is_deleted() { " was deleted" } else { "" };
            let exit = describe_exit(container, exit);
            context.note(&format!("pod {}{deleted}: {exit}", pod.metadata.name));
        }
        end
    }

    async fn finish_log(&mut self, has_outputs: bool) -> Result<(), Error> {
        let Target { api, context, .. } = &self.target;
        let Some(log) = &mut self.log else { return Ok(()) };
        let deadline = *self.log_deadline.get_or_insert_with(|| Instant::now() + LOG_WAIT);
        loop {
            match log.finish(api, context).await {
                Err(error) if has_outputs && !error.is_refusal() && Instant::now() < deadline => {
                    context
                        .set_status(&format!("the Job is complete; waiting for its log: {error}"));
                    sleep(LOG_RETRY_DELAY).await;
                }
                done => return done,
            }
        }
    }
}

fn is_startable(job: &objects::Job) -> bool {
    job.is_unstarted() && !job.metadata.is_deleted()
}

impl Target {
    fn job_path(&self, namespace: &str) -> String {
        format!("{}/{}", objects::jobs(namespace), self.context.name())
    }

    fn task(&self) -> Task<'_> {
        let context = &self.context;
        Task {
            name: context.name(),
            cluster: context.cluster(),
            env: context.env(),
            secret_variables: context.secret_variables(),
        }
    }

    /// Returns the namespace for a new Job.
    async fn namespace(&self) -> Result<String, Error> {
        self.clusters.namespace(&self.api, given(self.params.namespace.as_deref())).await
    }

    /// Returns the text that tells this namespace from one of the same name in another cluster.
    async fn site(&self, namespace: &str) -> Result<String, Error> {
        let found: Object = self.api.get(&format!("/api/v1/namespaces/{namespace}")).await?;
        Ok(found.metadata.uid.chars().take(SITE_CHARS).collect())
    }

    /// Without a committed id the Job was never started, so it does no harm if it is elsewhere.
    async fn find_by_name(&self) -> Result<Found, String> {
        let namespace = &self.namespace().await?;
        let Some(Object { metadata }) = self.api.find(&self.job_path(namespace)).await? else {
            return Ok(Found::Absent);
        };
        if metadata.labels.cluster != self.context.cluster() {
            let name = metadata.name;
            return Err(format!(
                "the Job {namespace}/{name} is not from this Quorate cluster; delete it"
            ));
        }
        let site = &self.site(namespace).await?;
        Ok(Found::Present(Id { namespace, uid: &metadata.uid, site }.handle()))
    }

    /// Reads the Job. Returns `None` only if it is missing from the cluster that it was created in.
    async fn job(&self, id: &Id<'_>) -> Result<Option<objects::Job>, Error> {
        let job: Option<objects::Job> = self.api.find(&self.job_path(id.namespace)).await?;
        if let Some(job) = job.filter(|job| job.metadata.uid == id.uid) {
            return Ok(Some(job));
        }
        match self.site(id.namespace).await {
            Ok(site) if site == id.site => Ok(None),
            Err(error) if !error.is_not_found() => Err(error),
            Ok(_) | Err(_) => Err(Error::Settings(format!(
                "cannot tell whether the Job still runs: this worker's credentials lead to another \
                 Kubernetes cluster, or the namespace {} was deleted",
                id.namespace
            ))),
        }
    }

    async fn pods(&self, id: &Id<'_>) -> Result<Vec<Pod>, Error> {
        let owned = escaped(&format!("{OWNER_LABEL}={}", id.uid));
        let path = format!("{}?labelSelector={owned}", objects::core(id.namespace, "pods"));
        Ok(self.api.get::<List<Pod>>(&path).await?.items)
    }

    /// Reads a warning that may be older than the subscription.
    async fn last_warning(&self, namespace: &str, uid: &str) -> Option<Warning> {
        let about = format!("type=Warning,involvedObject.uid={uid}");
        self.events(namespace, &about).await.ok()?.pop()
    }

    /// Returns the result of a complete Job whose pod was removed before any worker saw it end.
    /// The Job is also complete if the pod was evicted and then exited with 0.
    async fn end_by_events(&self, id: &Id<'_>) -> Result<End, Error> {
        let container = format!("spec.containers{{{}}}", self.params.container());
        let kills = format!("reason=Killing,involvedObject.fieldPath={container}");
        let pods = format!("{}-", self.context.name());
        let kills = self.events(id.namespace, &kills).await?;
        if kills.iter().any(|event| event.involved_object.name.starts_with(&pods)) {
            return Ok(End::Lost("Kubernetes stopped the pod before it had finished".to_owned()));
        }
        // Events expire, so the lack of one counts only while those of the Job are still there.
        if self.events(id.namespace, &format!("involvedObject.uid={}", id.uid)).await?.is_empty() {
            let reason = "the pod is gone, and no event shows whether it finished or was evicted";
            return Ok(End::Lost(reason.to_owned()));
        }
        Ok(End::Exited(0))
    }

    /// Lists the events with these fields. The permission for that is optional.
    async fn events(&self, namespace: &str, fields: &str) -> Result<Vec<Warning>, Error> {
        let path =
            format!("{}?fieldSelector={}", objects::core(namespace, "events"), escaped(fields));
        match self.api.get::<List<Warning>>(&path).await {
            Err(Error::Status { code: 403, .. }) => Ok(Vec::new()),
            listed => Ok(listed?.items),
        }
    }

    /// Creates the Secret, and resumes the Job unless a worker has done so before.
    async fn start(&self, id: &Id<'_>) -> Result<(), Error> {
        if let Some(secret) = self.task().secret(id.uid) {
            let path = objects::core(id.namespace, "secrets");
            match self.api.write(Method::POST, &path, &secret).await {
                Err(Error::Status { reason, .. }) if reason == "AlreadyExists" => {}
                // Unlike the patch, the Secret gets a 422 only for a permanent reason.
                Err(Error::Status { code: 422, reason, message }) => {
                    return Err(Error::Status { code: 400, reason, message });
                }
                created => drop(created?),
            }
        }
        let state = format!("/metadata/annotations/{}", STATE_ANNOTATION.replace('/', "~1"));
        let patch = json!([
            {"op": "test", "path": "/metadata/uid", "value": id.uid},
            {"op": "test", "path": state, "value": CREATED},
            {"op": "replace", "path": state, "value": STARTED},
            {"op": "replace", "path": "/spec/suspend", "value": false},
        ]);
        self.api.write(Method::PATCH, &self.job_path(id.namespace), &patch).await.map(drop)
    }
}
