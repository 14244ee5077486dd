//! What any command may need to know about a host: its paths, its credentials and its internal listener.

pub mod internal_listener;
pub mod layout;
pub mod pin;
pub mod secret;
