//! The paths that each namespace must not use on this machine.
//!
//! `default` and the trusted namespaces act as the worker's user, with its home and credentials.
//! Every other namespace is a guest.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, io};

use quorate_model::Namespace;
use quorate_wire::view::Isolation;

use super::{Policy, Protected};
use crate::keeper::SYSTEM_TEMPORARY;
use crate::sys::{self, Account};

/// The value of `--trust-namespace` that stands for all namespaces.
pub const EVERY_NAMESPACE: &str = "*";

/// A pod's service account, and the sockets through which a container could mount any path.
const CREDENTIALS: [&str; 4] =
    ["/var/run/secrets", "/var/run/docker.sock", "/run/podman", "/run/containerd"];

/// The homes of some system accounts. No task could run without them.
const SYSTEM_FOLDERS: [&str; 6] = ["/", "/bin", "/sbin", "/usr/bin", "/usr/sbin", "/dev"];

/// See the [module](self).
#[derive(Debug)]
pub struct Boundaries {
    trusted: Vec<String>,
    users: BTreeMap<String, String>,
    /// Hidden from every task.
    node: Arc<Protected>,
    /// Hidden from guests. Includes `node`.
    guests: Arc<Protected>,
    /// The whole file system.
    everything: Arc<Protected>,
}

impl Boundaries {
    /// Finds the paths of a policy, and of a node whose own files are in `dir`.
    pub fn new(policy: &Policy, dir: &Path) -> io::Result<Self> {
        let protect = |paths: Vec<PathBuf>| {
            let paths = if policy.wanted == Isolation::None { Vec::new() } else { paths };
            Protected::new(paths).map(Arc::new)
        };
        let mut node = [policy.hidden.as_slice(), &[dir.to_owned()]].concat();
        node.extend(saved_tokens());
        Ok(Self {
            trusted: policy.trusted.clone(),
            users: policy.namespace_users.clone(),
            guests: protect([node.clone(), personal_paths(policy)].concat())?,
            node: protect(node)?,
            everything: protect(vec!["/".into()])?,
        })
    }

    /// Returns where the paths that a namespace must not use are now.
    pub fn hidden_from(&self, namespace: &Namespace) -> io::Result<Vec<PathBuf>> {
        let hidden = self.protected(namespace).locate()?;
        Ok(hidden.into_iter().map(|hidden| hidden.path.into()).collect())
    }

    pub(crate) fn is_guest(&self, namespace: &Namespace) -> bool {
        let is_named = |name: &String| name == EVERY_NAMESPACE || name == namespace.as_str();
        !namespace.is_default() && !self.trusted.iter().any(is_named)
    }

    /// Returns the user that `--namespace-user` gives a namespace.
    pub(super) fn user(&self, namespace: &Namespace) -> Option<&String> {
        self.users.get(namespace.as_str())
    }

    pub(super) fn of_guests(&self) -> &Protected {
        &self.guests
    }

    /// Returns the paths that the worker must not use on behalf of a namespace.
    pub(crate) fn protected(&self, namespace: &Namespace) -> Arc<Protected> {
        Arc::clone(if self.is_guest(namespace) { &self.guests } else { &self.node })
    }

    /// Returns whether the worker may copy a namespace's artifacts and inputs outside a workspace.
    /// It copies as root, which would undo the limits of a guest's own user.
    pub(crate) fn may_copy_outside(&self, namespace: &Namespace) -> bool {
        !self.is_guest(namespace) || self.user(namespace).is_none()
    }

    /// Returns the paths outside a workspace from which no artifact may be taken.
    pub(crate) fn closed_to_artifacts(&self, namespace: &Namespace) -> Arc<Protected> {
        if self.may_copy_outside(namespace) {
            self.protected(namespace)
        } else {
            Arc::clone(&self.everything)
        }
    }

    /// Refuses a guest something that acts with the worker's own rights.
    pub(crate) fn require_trust(&self, namespace: &Namespace, what: &str) -> Result<(), String> {
        if !self.is_guest(namespace) {
            return Ok(());
        }
        Err(format!(
            "namespace {namespace} may not use {what}; start the worker with --trust-namespace \
             {namespace}, or select another worker with `runs_on`"
        ))
    }
}

/// Returns the folder in which the CLI keeps the contexts of this worker's user.
pub(super) fn saved_tokens() -> Option<PathBuf> {
    let set = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    Some(set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?.join("quorate"))
}

/// Lists the homes, temporary folders and credentials of the users that this worker acts as.
fn personal_paths(policy: &Policy) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = CREDENTIALS.map(PathBuf::from).into();
    paths.push(SYSTEM_TEMPORARY.into());
    paths.push(format!("/run/user/{}", sys::user_and_group().0).into());
    // `ssh` and Java take the home from the user database, and ignore `HOME`.
    paths.extend(sys::own_home());
    let users = policy.users.iter().chain(policy.namespace_users.values());
    paths.extend(users.filter_map(|name| Some(Account::find(name).ok()??.home.into())));
    let variables = ["HOME", "TMPDIR", "XDG_RUNTIME_DIR", "SSH_AUTH_SOCK", "DOCKER_CONFIG"];
    paths.extend(variables.into_iter().filter_map(env::var_os).map(PathBuf::from));
    let socket = |name: &str| Some(PathBuf::from(env::var(name).ok()?.strip_prefix("unix://")?));
    paths.extend(["DOCKER_HOST", "CONTAINER_HOST"].into_iter().filter_map(socket));
    paths.extend(env::var_os("KUBECONFIG").iter().flat_map(env::split_paths));
    paths.extend(policy.kubeconfig.clone());
    paths.retain(|path| SYSTEM_FOLDERS.iter().all(|folder| path != Path::new(folder)));
    paths.sort();
    paths.dedup();
    paths
}
