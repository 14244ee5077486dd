//! A fake registry: one [`Catalog`], served by one or more [`Node`]s over gRPC and REST on a single port.

mod calls;
mod catalog;
mod deploy_calls;
mod deploys;
mod feed;
mod grpc;
mod node;
mod pipeline;
mod rest;
mod server;
mod table_calls;
mod tables;

pub use self::catalog::Catalog;
pub use self::deploys::{Deploys, Roster};
pub use self::node::{Node, Settings};
pub use self::tables::{Tables, TablesReport};
