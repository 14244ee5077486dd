//! The commands that read and change the registry, with one module for each subject.

pub(crate) mod availability;
pub(crate) mod balancers;
pub(crate) mod barriers;
pub(crate) mod certs;
pub(crate) mod cluster;
pub(crate) mod deploys;
pub(crate) mod doctor;
pub(crate) mod drains;
pub(crate) mod expired;
pub(crate) mod floating;
pub(crate) mod hosts;
pub(crate) mod kv;
pub(crate) mod leases;
pub(crate) mod logs;
pub(crate) mod pause;
pub(crate) mod peer_view;
pub(crate) mod prometheus;
pub(crate) mod read;
pub(crate) mod routes;
pub(crate) mod service;
pub(crate) mod snapshot;
pub(crate) mod tcp_ports;
pub(crate) mod tls;
pub(crate) mod tokens;
pub(crate) mod traffic;
pub(crate) mod write;
