//! A Kubernetes cluster without a kubelet, for the engine tests.

pub mod control_plane;
pub mod pod_logs;
