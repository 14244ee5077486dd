//! Reads `catalog/register` and `catalog/deregister`, which manage services that have no agent. The body names the node,
//! and states the result of each check.

use registry_catalog::{Check, CheckKind, Spec, SpecLimits, check_name};

use super::{
    NODE_SEPARATOR, Node, address, attribute, check,
    fields::{self, Fields},
    meta, near_miss, read_service, refuse_tenancy, screen_check,
};
use crate::consul::{Error, node::Description};

/// The body of `catalog/register`. It has a service, checks or a description of the node.
#[derive(Debug)]
pub struct External {
    /// Empty for the local datacenter.
    pub datacenter: String,
    /// The node's name.
    pub node: String,
    /// What changes for all services on the node. Empty with `SkipNodeUpdate`.
    pub description: Description,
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
    near_miss::NODE.check(&fields)?;
    let (node, description) = (node_name(&fields)?, describe(&fields)?);
    let service = fields.object("Service")?;
    let service =
        service.map(|service| external_service(&service, &node, &description, limits)).transpose()?;
    let checks = check::definitions(&fields)?.iter().map(reported).collect::<Result<Vec<_>, _>>()?;
    let description = if fields.flag("SkipNodeUpdate")? { Description::default() } else { description };
    if service.is_none() && checks.is_empty() && description.is_empty() {
        return Err(External::without_service());
    }
    Ok(External { datacenter: fields.text("Datacenter")?.into(), node, description, service, checks })
}

impl External {
    /// Returns the error for a request that would create a node without a service.
    pub fn without_service() -> Error {
        Error("Service is missing; a node exists only while it has a service".into())
    }
}

/// Reads the body of `catalog/deregister`.
pub fn removal(body: &[u8]) -> Result<Removal, Error> {
    let object = fields::parse(body)?;
    let fields = Fields::new(&object);
    // Some clients remove a node with the body that registered it.
    if !fields.is_container("Service") && !fields.is_set("ServiceID") && !fields.is_set("CheckID") {
        near_miss::REMOVAL.check(&fields)?;
    }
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

fn describe(fields: &Fields) -> Result<Description, Error> {
    let address = match fields.text("Address")? {
        "" => String::new(),
        text => address::host(text, None).map_err(|why| fields.invalid("Address", why))?,
    };
    let groups = [
        (attribute::NODE_META, meta(fields, "NodeMeta")?),
        (attribute::NODE_TAGGED_ADDRESS, fields.pairs("TaggedAddresses")?),
    ];
    let attributes = groups.into_iter().flat_map(|(prefix, pairs)| {
        pairs.into_iter().map(move |(key, value)| (format!("{prefix}{key}"), value.to_owned()))
    });
    Ok(Description { address, attributes: attributes.collect() })
}

fn external_service(
    service: &Fields,
    node: &str,
    description: &Description,
    limits: &SpecLimits,
) -> Result<Spec, Error> {
    near_miss::EXTERNAL_SERVICE.check(service)?;
    service.refuse(&["Check", "Checks"], "is not read here; move it beside Service")?;
    // With `SkipNodeUpdate`, clients omit the node's address.
    let address = match (description.address.as_str(), service.text("Address")?) {
        ("", "") => {
            return Err(Error("Address is missing; give the address of the node or of the service".into()));
        }
        ("", own) => address::host(own, None).map_err(|why| service.invalid("Address", why))?,
        (address, _) => address.to_owned(),
    };
    let mut attributes = description.attributes.clone();
    attributes.push((attribute::EXTERNAL.to_owned(), true.to_string()));
    let node = Node { name: node, address: &address, agent: None, attributes };
    let spec = read_service(service, "Service", node, limits)?;
    spec.validate(limits)?;
    Ok(spec)
}

/// Ignores `Definition`, which Consul stores for an external monitor and does not run either.
fn reported(fields: &Fields) -> Result<ExternalCheck, Error> {
    let name = fields.text("Name")?;
    let id = fields.text_or("CheckID", name)?;
    screen_check(fields, id)?;
    match id {
        "" => Err(fields.invalid("CheckID", "is missing; give the check an id or a name")),
        id => Ok(ExternalCheck {
            service_id: fields.text("ServiceID")?.into(),
            check: check::read(fields, id, name, CheckKind::Reported)?,
        }),
    }
}
