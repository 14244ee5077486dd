//! Integration tests of the wire contract. They run real node processes over real sockets.

#![cfg_attr(
    not(feature = "system-tests"),
    allow(dead_code, reason = "helpers are shared with the system tests")
)]

mod access;
mod config_file;
mod ctl;
mod data_directory;
mod describe;
mod exit_codes;
mod fixtures;
mod maintenance;
mod malformed;
mod mistakes;
mod node;
mod offline;
mod pauses;
mod recipe;
mod registryctl_security;
mod released;
mod released_063d211;
mod released_0b1aa02;
mod released_23f4072;
mod released_2b64b1d;
mod released_4983c8a;
mod released_789f6c7;
mod requests;
mod restore;
mod routes;
mod sdk_security;
mod server_sent;
mod tls;
mod tokens;
mod wire;

// Several nodes, load or faults.
#[cfg(feature = "system-tests")]
mod adapters;
#[cfg(feature = "system-tests")]
mod contract;
#[cfg(feature = "system-tests")]
mod corruption;
#[cfg(feature = "system-tests")]
mod damage;
#[cfg(feature = "system-tests")]
mod deploy_engine;
#[cfg(feature = "system-tests")]
mod deploys;
#[cfg(feature = "system-tests")]
mod disk;
#[cfg(feature = "system-tests")]
mod divergence;
#[cfg(feature = "system-tests")]
mod failover;
#[cfg(feature = "system-tests")]
mod large_lists;
#[cfg(feature = "system-tests")]
mod leases;
#[cfg(feature = "system-tests")]
mod limits;
#[cfg(feature = "system-tests")]
mod logs;
#[cfg(feature = "system-tests")]
mod membership;
#[cfg(feature = "system-tests")]
mod names;
#[cfg(feature = "system-tests")]
mod open_node;
#[cfg(feature = "system-tests")]
mod original;
#[cfg(feature = "system-tests")]
mod peer_tls;
#[cfg(feature = "system-tests")]
mod pipeline;
#[cfg(feature = "system-tests")]
mod reads;
#[cfg(feature = "system-tests")]
mod registryctl;
#[cfg(feature = "system-tests")]
mod rollbacks;
#[cfg(feature = "system-tests")]
mod slow;
#[cfg(feature = "system-tests")]
mod startup;
#[cfg(feature = "system-tests")]
mod strangers;
#[cfg(feature = "system-tests")]
mod systemd;
#[cfg(feature = "system-tests")]
mod tables;
#[cfg(feature = "system-tests")]
mod uploads;
#[cfg(feature = "system-tests")]
mod watches;

use testkit::pki;
