//! How the balancers' settings differ from the file.

use flux_routes::StoredRoute;
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use futures_util::future::try_join_all;

use super::Changes;
use crate::balancer_settings::{Change, Review, Settings};
use crate::remote::protocol::Request;
use crate::site::cluster::Cluster;
use crate::site::file::SiteFile;

pub(in crate::site) struct BalancersPlan {
    pub settings: Settings,
    /// Positions in [`Cluster::hosts`], each with whether that host's settings change.
    pub hosts: Vec<(usize, bool)>,
}

impl BalancersPlan {
    pub(super) async fn make(
        session: &Session<'_>,
        file: &SiteFile,
        cluster: &mut Cluster,
    ) -> Result<(BalancersPlan, Changes), CliError> {
        let settings = file.balancer_settings()?;
        let request = Request::ReviewBalancer(settings.clone());
        let balancers = cluster.hosts.iter_mut().enumerate();
        let balancers = balancers.filter(|(_, host)| has_role(&host.record, "balancer") && !host.is_drained);
        let reviews = try_join_all(balancers.map(async |(position, host)| {
            host.connection.ask::<Review>(session, &request).await.map(|review| (position, review))
        }))
        .await?;
        let (mut hosts, mut changes) = (Vec::new(), Changes::default());
        for (position, Review { in_force, difference }) in reviews {
            let (name, difference) =
                (&cluster.hosts[position].record.name, difference.map_err(|it| file.invalid(&it))?);
            let is_removed =
                |policy: &str| difference.keys.get(&format!("policies.{policy}")) == Some(&Change::Removed);
            let has_own =
                |policy: &str| in_force.get("policies").is_some_and(|all| all.get(policy).is_some());
            for service in &file.services {
                let is_defined =
                    |policy: &&str| file.defines_policy(policy) || has_own(policy) && !is_removed(policy);
                if let Some(policy) =
                    service.declared.routes.iter().flat_map(policies).find(|it| !is_defined(it))
                {
                    let message = format!(
                        "the policy {policy:?} is not defined for {name}; add it to balancers.policies"
                    );
                    return Err(service.error(&file.source, "policy", message));
                }
            }
            // The balancers change first, and would refuse the requests of such a route until its service has changed too.
            for info in &cluster.routes {
                let Ok(route) = StoredRoute::from_json(&info.service, &info.definition) else { continue };
                if let Some(policy) = policies(&route).find(|policy| is_removed(policy)) {
                    let message = format!(
                        "the route {} of {} still has the policy {policy:?}; first apply the route's change, and then remove the policy",
                        info.name, info.service
                    );
                    return Err(file.source.error(&["balancers", "policies"], message));
                }
            }
            let files = difference.files.iter().map(|(file, change)| (format!("the file {file}"), *change));
            for (what, change) in difference.keys.clone().into_iter().chain(files) {
                let verb = match change {
                    Change::Added => "add",
                    Change::Changed => "change",
                    Change::Removed => "remove",
                };
                changes.add(format!("{verb} {what}"), Some(name));
            }
            hosts.push((position, !difference.keys.is_empty() || !difference.files.is_empty()));
        }
        Ok((BalancersPlan { settings, hosts }, changes))
    }
}

fn policies(route: &StoredRoute) -> impl Iterator<Item = &str> {
    route.spec().policies.iter().map(|policy| policy.value.as_str())
}
