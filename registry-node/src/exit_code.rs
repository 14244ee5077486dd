//! Exit codes from `sysexits.h`. They let a supervisor decide between a restart and operator action.

pub const EX_USAGE: u8 = 64;
pub const EX_IOERR: u8 = 74;
pub const EX_CONFIG: u8 = 78;
