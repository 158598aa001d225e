//! The `spark` kind, which starts applications with `spark-submit`.
//!
//! In [client] mode, the driver is a local attempt and dies with the lease. In [cluster]
//! mode, `spark-submit` exits after the submission, and the worker follows the driver through the
//! web interface of the [standalone] master or of [YARN](yarn). An id always comes from that
//! interface, never from the output of a program.

mod client;
mod cluster;
mod driver_log;
mod launcher;
mod spec;
mod spnego;
mod standalone;
mod web;
mod yarn;
mod yarn_site;

use std::sync::Arc;

use quorate_model::workflow::WorkKind;
use quorate_runtime::http::Network;
use quorate_spec::spark::ClusterManager;
use tokio::sync::Semaphore;

use self::client::FormerDriver;
use self::cluster::ClusterJob;
use self::launcher::Launcher;
use self::spec::Spec;
use self::standalone::{Master, Standalone};
use self::web::Registry;
use self::yarn::{ResourceManager, Yarn};
use super::{Engine, Job, JobContext, Site};
use crate::task::find_program;

pub(crate) use self::client::{spark_driver, starts_spark_driver};

/// Maximum number of concurrent submissions in cluster mode. Each one is a JVM.
const SUBMISSIONS_MAX: usize = 4;

/// Maximum number of concurrent downloads of driver logs.
const DOWNLOADS_MAX: usize = 8;

/// The Spark engine.
pub(super) struct Spark {
    path: String,
    shared: Arc<Shared>,
}

/// The state that the Spark jobs of one worker share.
struct Shared {
    allowed: Vec<Network>,
    submissions: Arc<Semaphore>,
    downloads: Semaphore,
    masters: Registry<Master>,
    resource_managers: Registry<ResourceManager>,
}

impl Spark {
    pub(super) fn new(site: &Site) -> Self {
        let shared = Shared {
            allowed: site.http_allow.clone(),
            submissions: Arc::new(Semaphore::new(SUBMISSIONS_MAX)),
            downloads: Semaphore::new(DOWNLOADS_MAX),
            masters: Registry::new(),
            resource_managers: Registry::new(),
        };
        Self { path: site.path.clone(), shared: Arc::new(shared) }
    }
}

impl Engine for Spark {
    fn kind(&self) -> &'static str {
        WorkKind::Spark.name()
    }

    fn detect(&self) -> Result<(), String> {
        let found = find_program("spark-submit", &self.path);
        found.map(drop).map_err(|_| "spark-submit is not on PATH".to_owned())
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        let spec = Spec::read(context.params()).map_err(|reason| context.mask(&reason))?;
        spec.check_secrets(context.has_secret_in_params(), &context.masks)?;
        let (cluster, shared) = (spec.cluster, Arc::clone(&self.shared));
        let submissions = Arc::clone(&shared.submissions);
        let launcher = Arc::new(Launcher::new(context, spec));
        Ok(match cluster {
            None => Box::new(FormerDriver),
            Some(ClusterManager::Standalone) => {
                let cluster = Standalone::new(Arc::clone(&launcher), shared)?;
                Box::new(ClusterJob::new(launcher, cluster, submissions))
            }
            Some(ClusterManager::Yarn) => {
                let cluster = Yarn::new(Arc::clone(&launcher), shared);
                Box::new(ClusterJob::new(launcher, cluster, submissions))
            }
        })
    }
}
