//! The yardstick of F3: an etcd cluster with default settings, whose members can be killed.

use std::process::{Child, Stdio};

use quorate_test_support::proxy;

use super::client::{Api, Nodes};
use super::relay::{Relays, reserve_address};
use super::{Cluster, NODES};
use crate::slow_disk::{self, SlowDisk};
use crate::works::{Result, text};

/// The JSON gateway lets etcd have the same client as Quorate. Keys and values are in base64.
const API: Api = Api {
    program: "etcd",
    write: ("POST", "/v3/kv/put"),
    body: r#"{"key": "YmVuY2g=", "value": "VALUE"}"#,
    leads: "etcd_server_is_leader",
    fsyncs: "etcd_disk_wal_fsync_duration_seconds",
};

/// Running members. Killed when dropped.
pub(super) struct Etcd {
    members: Vec<Child>,
    nodes: Nodes,
    relays: Relays,
    disk: SlowDisk,
    folder: tempfile::TempDir,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        (0..self.members.len()).for_each(|node| self.kill(node));
    }
}

impl Etcd {
    pub(super) async fn start(disk: &SlowDisk) -> Result<Self> {
        let addresses = (0..NODES).map(|_| reserve_address()).collect();
        let mut etcd = Self {
            members: Vec::new(),
            nodes: Nodes { api: &API, addresses, headers: String::new() },
            relays: Relays::start(NODES).await?,
            disk: disk.clone(),
            folder: tempfile::tempdir().map_err(text)?,
        };
        for node in 0..NODES {
            let member = etcd.spawn(node)?;
            etcd.members.push(member);
        }
        Ok(etcd)
    }

    fn spawn(&self, node: usize) -> Result<Child> {
        let routes = &self.relays.routes;
        let member = |at: usize| format!("n{at}=http://{}", routes[at].advertised);
        let members: Vec<String> = (0..NODES).map(member).collect();
        let client = format!("http://{}", self.nodes.addresses[node]);
        let mut command = slow_disk::command(Some(&self.disk), "etcd".as_ref());
        command.args(["--name", &format!("n{node}"), "--initial-cluster", &members.join(",")]);
        command.arg("--data-dir").arg(self.folder.path().join(node.to_string()));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.arg(format!("--listen-peer-urls=http://{}", routes[node].listen));
        command.arg(format!("--initial-advertise-peer-urls=http://{}", routes[node].advertised));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        proxy::without_inherited(&mut command).spawn().map_err(text)
    }
}

impl Cluster for Etcd {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn kill(&mut self, node: usize) {
        drop(self.members[node].kill());
        drop(self.members[node].wait());
    }

    async fn restart(&mut self, node: usize) -> Result<()> {
        self.members[node] = self.spawn(node)?;
        Ok(())
    }
}
