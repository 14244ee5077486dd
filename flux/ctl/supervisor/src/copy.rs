//! The life of one copy: its start, its checks, its record in the registry and its stop.

pub(crate) mod checks;
pub(crate) mod context;
pub(crate) mod health;
pub(crate) mod life_cycle;
pub(crate) mod local;
pub(crate) mod machine;
pub(crate) mod registration;
pub(crate) mod running;
pub(crate) mod work;
