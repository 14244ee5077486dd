//! The injected bugs of the SDK.

/// Whether a test has enabled the named `failpoints::Bug`.
#[cfg(feature = "failpoints")]
macro_rules! injected_bug {
    ($bug:ident) => {
        failpoints::is(failpoints::Bug::$bug)
    };
}

/// Always `false`, so that applications contain no injected bugs.
#[cfg(not(feature = "failpoints"))]
macro_rules! injected_bug {
    ($bug:ident) => {
        false
    };
}

pub(crate) use injected_bug;
