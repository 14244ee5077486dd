//! Integration tests of the wire contract. They run real node processes over real sockets.

mod contract;
mod corruption;
mod damage;
mod deploys;
mod disk;
mod divergence;
mod failover;
mod format1;
mod large_lists;
mod leases;
mod limits;
mod links;
mod logs;
mod maintenance;
mod malformed;
mod membership;
mod node;
mod offline;
mod original;
mod pipeline;
mod reads;
mod registryctl;
mod requests;
mod server_sent;
mod watches;
mod wire;
