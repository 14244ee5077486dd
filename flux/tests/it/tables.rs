//! Following and reporting tables while the registry is upgraded.

use flux::tables::{Problem, ProblemKind, Table};
use flux::{Client, Transport};
use testkit::wait::until;

use crate::fake::{Catalog, Node};
use crate::within_deadline;

#[tokio::test]
async fn participant_reports_plainly_until_the_registry_has_tables() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        catalog.deploys().enable();
        let url = Node::start(&catalog).await.url();
        let client = Client::builder([url]).transport(transport).build().expect("the URL is valid");
        let (participant, mut watch) =
            (client.participate("lb", None), client.watch_table(Table::Routes, ""));
        participant.report(|report| {
            report.support("routes");
            report.set_settings_revision(3);
            let problem = Problem { kind: ProblemKind::Failed, reason: "bad".to_owned() };
            report.set_problem(Table::Routes, "web", Some(problem));
        });
        until("a plain acknowledgement", async || catalog.deploys().roster().settings_revision == 3).await;

        catalog.tables().put("routes", "web", "{}");
        catalog.tables().enable();
        let update = within_deadline("the first rows", watch.next()).await;
        assert!(update.reset && update.rows.contains_key("web"), "{update:?}");
        participant.report(|report| report.set_table_position(&update.position));
        until("the revision", async || catalog.tables().report().revisions.get("routes") == Some(&1)).await;
        assert_eq!(Vec::from_iter(catalog.tables().report().problems.into_values()), ["FAILED: bad"]);
    }
}
