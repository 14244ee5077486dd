//! The commands of `registryctl` that set up hosts and their services.
//!
//! | Module | Job |
//! |---|---|
//! | `command`, `portable` | The list of commands, on Linux and on other systems |
//! | `membership` | `init`, `invite`, `join`, `hosts remove`, `recover` and `reset` |
//! | `service` | `install`, `describe`, `uninstall` and `exec` |
//! | `site` | `apply`, and `describe` for the whole cluster |
//! | `installed` | What a host reports of a service, and the settings of each version |
//! | `balancer_settings` | The `balancers` of `flux.yaml`, and how a host takes them over |
//! | `upgrade`, `backup` | Upgrades, backups and restores |
//! | `network`, `float` | A host's address and ports, and the floating address |
//! | `firewall` | The nftables table that keeps the public from the ports of copies |
//! | `heartbeat` | The requests that tell a monitor that the site is well |
//! | `remote`, `remote_server` | `--on` and `--upload`, and the command that serves them on a host |
//! | `servers` | The units of the node and the balancer |
//! | `config` | The contents of a host's files, and the migrations of those of earlier releases |
//! | `system` | Changes that can be undone, and systemd |

// Helpers that only the Linux commands use stay in their modules.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

#[cfg(target_os = "linux")]
mod backup;
mod balancer_settings;
#[cfg_attr(not(target_os = "linux"), path = "portable.rs")]
mod command;
#[cfg(target_os = "linux")]
mod config;
#[cfg(target_os = "linux")]
mod firewall;
#[cfg(target_os = "linux")]
mod float;
#[cfg(target_os = "linux")]
mod heartbeat;
mod installed;
#[cfg(target_os = "linux")]
mod membership;
#[cfg(target_os = "linux")]
mod network;
mod own_address;
pub mod remote;
#[cfg(target_os = "linux")]
mod remote_server;
#[cfg(target_os = "linux")]
mod servers;
#[cfg(target_os = "linux")]
mod service;
pub mod site;
mod system;
#[cfg(target_os = "linux")]
mod upgrade;
mod yaml_json;

#[cfg(target_os = "linux")]
pub use self::command::examine;
pub use self::command::{Command, HostsCommand, Parser, run};
