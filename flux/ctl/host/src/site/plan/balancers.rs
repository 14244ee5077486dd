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
    /// Whether it removes a policy that a route has until the services have changed.
    pub comes_last: bool,
}

impl BalancersPlan {
    pub(super) async fn make(
        session: &Session<'_>,
        file: &SiteFile,
        cluster: &mut Cluster,
        prunes: bool,
    ) -> Result<(BalancersPlan, Changes), CliError> {
        let settings = file.balancer_settings()?;
        let request = Request::ReviewBalancer(settings.clone());
        let balancers = cluster.hosts.iter_mut().enumerate();
        let balancers = balancers.filter(|(_, host)| {
            (has_role(&host.record, "balancer") || has_role(&host.record, "internal")) && !host.is_drained
        });
        let reviews = try_join_all(balancers.map(async |(position, host)| {
            host.connection.ask::<Review>(session, &request).await.map(|review| (position, review))
        }))
        .await?;
        let (mut hosts, mut changes, mut comes_last) = (Vec::new(), Changes::default(), false);
        for (position, Review { in_force, difference }) in reviews {
            let (name, difference) =
                (&cluster.hosts[position].record.name, difference.map_err(|it| file.invalid(&it))?);
            let is_removed =
                |policy: &str| difference.keys.get(&format!("policies.{policy}")) == Some(&Change::Removed);
            let has_own =
                |policy: &str| in_force.get("policies").is_some_and(|all| all.get(policy).is_some());
            let (mut needs_new_policy, is_public) =
                (false, has_role(&cluster.hosts[position].record, "balancer"));
            for service in file.services.iter().filter(|_| is_public) {
                for policy in service.declared.routes.iter().flat_map(policies) {
                    if !file.defines_policy(policy) && (!has_own(policy) || is_removed(policy)) {
                        let message = format!(
                            "the policy {policy:?} is not defined for {name}; add it to balancers.policies"
                        );
                        return Err(service.error(&file.source, "policy", message));
                    }
                    needs_new_policy |= !has_own(policy);
                }
            }
            // A balancer refuses the requests of a route whose policy it lacks.
            for info in &cluster.routes {
                let Ok(route) = StoredRoute::from_json(&info.service, &info.definition) else { continue };
                let Some(policy) = policies(&route).find(|policy| is_removed(policy)) else { continue };
                let is_pruned = prunes && cluster.labelled.contains(&info.service);
                if needs_new_policy || file.service(&info.service).is_none() && !is_pruned {
                    let message = format!(
                        "the route {} of {} still has the policy {policy:?}; keep that policy until the route has changed",
                        info.name, info.service
                    );
                    return Err(file.source.error(&["balancers", "policies"], message));
                }
                comes_last = true;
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
        Ok((BalancersPlan { settings, hosts, comes_last }, changes))
    }
}

fn policies(route: &StoredRoute) -> impl Iterator<Item = &str> {
    route.spec().policies.iter().map(|policy| policy.value.as_str())
}
