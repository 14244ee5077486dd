//! The health check of registryctl run, the balancer and the registry.
