//! An authoritative DNS zone with Consul's names. See `docs/reference/dns.md`.
//!
//! The server reads a query with [`Request::parse`], and asks [`Zone::subject`] what its name refers to. For a service or
//! a node it then supplies the [`Records`], which it can keep until the catalog changes. [`Zone::answer`] writes the
//! response. If the records have host names, the server first finds the addresses of [`Records::unresolved`], in the zone
//! or with an [`Inquiry`].

mod answer;
mod host_name;
mod inquiry;
mod records;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod zone;

pub use hickory_proto::op::ResponseCode;

pub use self::{
    host_name::{Family, HostName},
    inquiry::{Inquiry, Reply},
    records::{Nodes, Records},
    request::{QUERY_BYTES_MAX, Request, Transport, UDP_BYTES_MAX},
    response::Response,
    zone::{Selector, Subject, Zone},
};
