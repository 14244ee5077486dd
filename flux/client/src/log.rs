//! The logging macros of `tracing`, with targets such as `flux::instances::watch`. Applications filter by the name of the package
//! that they depend on.

/// Logs an event whose target is the caller's module, with `flux` as the name of the package.
macro_rules! event {
    ($level:ident, $($fields:tt)+) => {{
        const BYTES: &[u8] = &$crate::log::target::<{ module_path!().len() - "_client".len() }>(module_path!());
        const TARGET: &str = match str::from_utf8(BYTES) {
            Ok(target) => target,
            Err(_) => "flux",
        };
        tracing::event!(target: TARGET, tracing::Level::$level, $($fields)+)
    }};
}

macro_rules! debug { ($($fields:tt)+) => { $crate::log::event!(DEBUG, $($fields)+) }; }
macro_rules! info { ($($fields:tt)+) => { $crate::log::event!(INFO, $($fields)+) }; }
macro_rules! warning { ($($fields:tt)+) => { $crate::log::event!(WARN, $($fields)+) }; }
macro_rules! error { ($($fields:tt)+) => { $crate::log::event!(ERROR, $($fields)+) }; }

pub(crate) use {debug, error, event, info, warning as warn};

/// Replaces `flux_client` at the start of `module` with `flux`.
pub(crate) const fn target<const N: usize>(module: &str) -> [u8; N] {
    let mut target = [0; N];
    let (package, path) = target.split_at_mut("flux".len());
    package.copy_from_slice(b"flux");
    path.copy_from_slice(module.as_bytes().split_at("flux_client".len()).1);
    target
}
