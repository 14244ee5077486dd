//! The user's files: variables, the destinations of output, and stored settings.

pub mod dotenv;
pub mod out_file;
pub mod user_files;
