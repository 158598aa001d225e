//! Keeps finished logs and artifacts in the object store. Workers never contact the store.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`layout`] | | Names the objects |
//! | [`reader`] | Every node | Serves the store as one more place for [copies](crate::copies) |
//! | [`progress`] | Every node | Keeps local files until they are uploaded |
//! | [`mirror`] | The leader | Finds the runs to upload, and deletes expired objects |
//! | [`queue`] | The leader | Orders uploads and their retries |
//! | [`upload`] | The leader | Uploads the parts of one run |
//!
//! No record says what is uploaded. A new leader compares the runs with a listing, so an outage, a
//! crash, a restore and the first use of a store all end in the same way.

mod layout;
mod mirror;
mod progress;
mod queue;
mod reader;
mod upload;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use quorate_runtime::bucket::Bucket;

use crate::backend::FileStores;
pub(crate) use layout::is_cluster;
pub(crate) use progress::{UploadReport, UploadStatus};

/// Connects a node to the store, and returns the task that maintains it. Call this before the node's
/// retention starts.
pub fn attach(bucket: Bucket, files: &FileStores) -> BoxFuture<'static, ()> {
    let FileStores { copies, retainer, .. } = files.clone();
    let node = retainer.node().clone();
    copies.set_external(Arc::new(reader::Reader::new(bucket.clone(), node.cluster().to_string())));
    retainer.uploads.set_progress(progress::Progress::default());
    let uploader = Arc::new(upload::Uploader::new(bucket, copies, retainer));
    Box::pin(async move {
        let mut leadership = node.leadership();
        loop {
            let leads = leadership.borrow().leads;
            tokio::select! {
                () = Box::pin(mirror::run(&uploader)), if leads => {}
                () = Box::pin(progress::follow(&uploader.bucket, &uploader.retainer)) => {}
                is_open = async { leadership.wait_for(|now| now.leads != leads).await.is_ok() } => {
                    if !is_open {
                        return;
                    }
                }
            }
            uploader.retainer.uploads.note(progress::Access::Write, None);
            uploader.retainer.uploads.update(|it| (it.pending_runs, it.oldest) = (0, None));
        }
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
