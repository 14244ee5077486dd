//! Deploys and their barriers, the services' settings and routes, and the parts that balancers and supervisors take in them.

pub(crate) mod barrier;
pub mod certificates;
pub(crate) mod deploy;
pub(crate) mod deploy_routing;
pub(crate) mod notices;
pub(crate) mod participant;
pub(crate) mod routes;
pub(crate) mod settings;
pub(crate) mod supervision;
pub mod tables;
