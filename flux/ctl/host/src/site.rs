//! The whole site in one file: `apply`, and `describe` without a service. Both are layers over `install`, `deploy` and
//! `service set`, and work from any machine.
//!
//! | Module | Job |
//! |---|---|
//! | `keys` | The keys of a service, from the JSON schema |
//! | `source` | Reading and merging the files, and the place of each key |
//! | `file`, `service` | What the files declare |
//! | `cluster` | What the registry and the hosts have |
//! | `plan` | The difference between the two |
//! | `steps` | Carrying out a plan |
//! | `flags`, `apply`, `describe` | The commands |

pub mod apply;
mod cluster;
pub mod describe;
mod file;
mod flags;
mod keys;
mod plan;
mod service;
mod source;
mod steps;
#[cfg(all(test, target_os = "linux"))]
mod tests;
