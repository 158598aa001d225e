//! The `kubernetes` engine: one Job with one pod per try.
//!
//! The Job is created suspended, and is resumed once its id is committed. A worker that has lost
//! its lease can therefore create a Job but never start one. The id names the namespace, the Job's
//! UID and the namespace's UID. A worker whose credentials lead to another cluster sees a different
//! namespace UID, and waits instead of concluding that the Job is gone.

mod api;
mod credentials;
mod job;
mod log;
mod manifest;
mod objects;
mod view;
mod watch;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

use async_trait::async_trait;
use hyper::Method;
use quorate_model::workflow::WorkKind;
use serde_json::json;

use self::api::{Api, Error};
use self::credentials::Source;
use self::objects::{CLUSTER_LABEL, List, Metadata, Object, escaped};
use self::watch::{Subscription, Watches, lock};
use super::{Engine, Job, JobContext, Listed, Site};

/// The page size and the maximum number of pages when listing the Jobs of a namespace.
const PAGE_SIZE: usize = 250;
const PAGES_MAX: usize = 100;

/// A context, or `None` for the current one, and a namespace.
type Place = (Option<String>, String);

/// Runs tasks as Kubernetes Jobs.
pub(super) struct Kubernetes(Arc<Clusters>);

/// The clusters that this worker can reach.
struct Clusters {
    kubeconfig: Option<PathBuf>,
    /// The allowed namespaces. If empty, each context allows only its own.
    namespaces: Vec<String>,
    apis: Mutex<HashMap<Option<String>, Arc<Api>>>,
    /// Every place that a task has used, and its watches while they run.
    places: Mutex<HashMap<Place, Weak<Watches>>>,
}

impl Kubernetes {
    pub(super) fn new(site: &Site) -> Self {
        Self(Arc::new(Clusters {
            kubeconfig: site.settings.kubeconfig.clone(),
            namespaces: site.settings.kubernetes_namespaces.clone(),
            apis: Mutex::default(),
            places: Mutex::default(),
        }))
    }
}

#[async_trait]
impl Engine for Kubernetes {
    fn kind(&self) -> &'static str {
        WorkKind::Kubernetes.name()
    }

    fn detect(&self) -> Result<(), String> {
        Source::find(self.0.kubeconfig.as_deref()).map(drop)
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        Ok(Box::new(job::KubernetesJob::new(Arc::clone(&self.0), context)?))
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Listed>, String> {
        let (mut listed, mut failure) = (Vec::new(), None);
        for (context, namespace) in self.0.places_to_sweep().await {
            // One unreachable cluster must not keep the others from being cleaned up.
            match list_jobs(&self.0.api(context.as_deref()), &namespace, cluster).await {
                Ok(jobs) => {
                    listed.extend(jobs.into_iter().map(|Metadata { name, uid, .. }| Listed {
                        name,
                        place: json!([context, namespace, uid]).to_string(),
                    }))
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| listed.is_empty()).map_or(Ok(listed), |error| Err(error.into()))
    }

    async fn remove_listed(&self, job: &Listed) -> Result<(), String> {
        let (context, namespace, uid): (Option<String>, String, String) =
            serde_json::from_str(&job.place).map_err(|error| error.to_string())?;
        let path = format!("{}/{}", objects::jobs(&namespace), escaped(&job.name));
        Ok(delete(&self.0.api(context.as_deref()), &path, &uid, "Background").await?)
    }
}

impl Clusters {
    fn api(&self, context: Option<&str>) -> Arc<Api> {
        let mut apis = lock(&self.apis);
        // Tasks choose the names, so those that are not in the kubeconfig must not accumulate.
        apis.retain(|_, api| api.has_loaded() || Arc::strong_count(api) > 1);
        let context = context.map(str::to_owned);
        let new = || Arc::new(Api::new(self.kubeconfig.clone(), context.clone()));
        Arc::clone(apis.entry(context.clone()).or_insert_with(new))
    }

    /// Returns the namespace for a task that asks for `wanted`, if this worker allows it.
    async fn namespace(&self, api: &Api, wanted: Option<&str>) -> Result<String, Error> {
        let own = [api.default_namespace().await?];
        let allowed = if self.namespaces.is_empty() { &own[..] } else { &self.namespaces };
        let default = allowed.iter().find(|it| **it == own[0]).unwrap_or(&allowed[0]);
        let wanted = wanted.unwrap_or(default);
        allowed.iter().find(|it| *it == wanted).cloned().ok_or_else(|| {
            Error::Settings(format!(
                "the worker does not allow the namespace {wanted:?}, only: {}; \
                 add it with --kubernetes-namespace",
                allowed.join(", ")
            ))
        })
    }

    fn subscribe(&self, api: &Arc<Api>, namespace: &str, job: &JobContext) -> Subscription {
        let mut places = lock(&self.places);
        let shared = places.entry((api.context.clone(), namespace.to_owned())).or_default();
        let watches = shared.upgrade().unwrap_or_else(|| {
            Arc::new(Watches::start(
                Arc::clone(api),
                namespace.to_owned(),
                job.cluster().to_owned(),
            ))
        });
        *shared = Arc::downgrade(&watches);
        watches.subscribe(job.name())
    }

    /// Returns the places that tasks have used or the operator has named. A kubeconfig that merely
    /// exists is no reason to contact its cluster.
    async fn places_to_sweep(&self) -> Vec<Place> {
        let mut places: Vec<Place> = lock(&self.places).keys().cloned().collect();
        places.extend(self.namespaces.iter().map(|namespace| (None, namespace.clone())));
        if self.kubeconfig.is_some() && self.namespaces.is_empty() {
            let own = self.api(None).default_namespace().await;
            places.extend(own.map(|namespace| (None, namespace)));
        }
        places.sort();
        places.dedup();
        places
    }
}

async fn list_jobs(api: &Api, namespace: &str, cluster: &str) -> Result<Vec<Metadata>, Error> {
    let ours = escaped(&format!("{CLUSTER_LABEL}={cluster}"));
    let path = format!("{}?labelSelector={ours}&limit={PAGE_SIZE}", objects::jobs(namespace));
    let (mut jobs, mut next) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let page: List<Object> = api.get(&format!("{path}&continue={}", escaped(&next))).await?;
        jobs.extend(page.items.into_iter().map(|job| job.metadata).filter(|it| !it.is_deleted()));
        next = page.metadata.next_page;
        if next.is_empty() {
            break;
        }
    }
    Ok(jobs)
}

/// Deletes the object at `path` if it has this UID. `propagation` applies to its dependents.
async fn delete(api: &Api, path: &str, uid: &str, propagation: &str) -> Result<(), Error> {
    let options = json!({"propagationPolicy": propagation, "preconditions": {"uid": uid}});
    match api.write(Method::DELETE, path, &options).await {
        Err(error) if error.is_not_found() => Ok(()),
        done => done.map(drop),
    }
}
