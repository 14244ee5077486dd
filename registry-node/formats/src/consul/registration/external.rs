//! Reads `catalog/register` and `catalog/deregister`, which manage services that have no agent. The body names the node,
//! and states the result of each check.

use registry_catalog::{Check, CheckKind, Spec, SpecLimits, check_name};

use super::{
    NODE_SEPARATOR, Node, address, attribute, check,
    fields::{self, Fields},
    meta, read_service, refuse_tenancy,
};
use crate::consul::Error;

/// The body of `catalog/register`. It has a service, checks or both.
#[derive(Debug)]
pub struct External {
    /// Empty for the local datacenter.
    pub datacenter: String,
    /// The node's name.
    pub node: String,
    /// The service as a valid spec, without checks.
    pub service: Option<Spec>,
    /// Results of checks of this service or of others on the node.
    pub checks: Vec<ExternalCheck>,
}

/// A check in `catalog/register`.
#[derive(Debug)]
pub struct ExternalCheck {
    /// The client's id of the service. Empty for a node check, which applies to every service on the node.
    pub service_id: String,
    /// The check, of the kind [`CheckKind::Reported`].
    pub check: Check,
}

/// The body of `catalog/deregister`. Without a service or a check, it removes every service on the node.
#[derive(Debug)]
pub struct Removal {
    /// Empty for the local datacenter.
    pub datacenter: String,
    /// The node's name.
    pub node: String,
    /// The client's id of the service to remove, or empty.
    pub service_id: String,
    /// The id of the check to remove, or empty. It is ignored if `service_id` is set.
    pub check_id: String,
}

/// Reads the body of `catalog/register`.
pub fn external(body: &[u8], limits: &SpecLimits) -> Result<External, Error> {
    let object = fields::parse(body)?;
    let fields = Fields::new(&object);
    let node = node_name(&fields)?;
    let service = fields.object("Service")?.map(|service| external_service(&fields, &service, &node, limits));
    let service = service.transpose()?;
    let checks = check::definitions(&fields)?.iter().map(reported).collect::<Result<Vec<_>, _>>()?;
    if service.is_none() && checks.is_empty() {
        return Err(fields.invalid("Service", "is missing; a node exists only while it has a service"));
    }
    Ok(External { datacenter: fields.text("Datacenter")?.into(), node, service, checks })
}

/// Reads the body of `catalog/deregister`.
pub fn removal(body: &[u8]) -> Result<Removal, Error> {
    let object = fields::parse(body)?;
    let fields = Fields::new(&object);
    Ok(Removal {
        datacenter: fields.text("Datacenter")?.into(),
        node: node_name(&fields)?,
        service_id: fields.text("ServiceID")?.into(),
        check_id: fields.text("CheckID")?.into(),
    })
}

/// Returns the name in lower case, because Consul ignores the case of a node's name.
fn node_name(fields: &Fields) -> Result<String, Error> {
    refuse_tenancy(fields)?;
    let name = fields.required("Node")?;
    check_name("Node", name)?;
    match name.contains(NODE_SEPARATOR) {
        true => {
            Err(fields.invalid("Node", format_args!("cannot contain {NODE_SEPARATOR}; choose another name")))
        }
        false => Ok(name.to_ascii_lowercase()),
    }
}

fn external_service(
    fields: &Fields,
    service: &Fields,
    node: &str,
    limits: &SpecLimits,
) -> Result<Spec, Error> {
    // With `SkipNodeUpdate`, clients omit the node's address.
    let address = match fields.text_or("Address", service.text("Address")?)? {
        "" => Err("is missing; give the address of the node or of the service".to_owned()),
        text => address::host(text, None),
    };
    let address = address.map_err(|why| fields.invalid("Address", why))?;
    let attributes = meta(fields, "NodeMeta")?
        .into_iter()
        .map(|(key, value)| (format!("{}{key}", attribute::NODE_META), value.to_owned()))
        .chain([(attribute::EXTERNAL.to_owned(), true.to_string())]);
    let node = Node { name: node, address: &address, agent: None, attributes: attributes.collect() };
    let spec = read_service(service, "Service", node, limits)?;
    spec.validate(limits)?;
    Ok(spec)
}

/// Ignores `Definition`, which Consul stores for an external monitor and does not run either.
fn reported(fields: &Fields) -> Result<ExternalCheck, Error> {
    let name = fields.text("Name")?;
    match fields.text_or("CheckID", name)? {
        "" => Err(fields.invalid("CheckID", "is missing; give the check an id or a name")),
        id => Ok(ExternalCheck {
            service_id: fields.text("ServiceID")?.into(),
            check: check::read(fields, id, name, CheckKind::Reported)?,
        }),
    }
}
