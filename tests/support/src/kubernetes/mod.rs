//! A Kubernetes cluster without a kubelet, for the engine tests and the benchmark.

pub mod control_plane;
pub mod pod_logs;
