//! Following and reporting tables.

use flux::tables::{Problem, ProblemKind, Table};
use flux::{Client, Transport};
use testkit::wait::until;

use crate::fake::{Catalog, Node};
use crate::within_deadline;

#[tokio::test]
async fn participant_reports_its_problems_and_the_revision_that_it_serves() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        catalog.tables().put("routes", "web", "{}");
        let url = Node::start(&catalog).await.url();
        let client = Client::builder([url]).transport(transport).build().expect("the URL is valid");
        let participant = client.participate("lb", None);
        let mut feed = participant.feed(false);
        participant.report(|report| {
            report.follow_table(Table::Routes);
            let problem = Problem { kind: ProblemKind::Failed, reason: "bad".to_owned() };
            report.set_problem(Table::Routes, "web", Some(problem));
        });
        let step = within_deadline("the first step", feed.next()).await;
        let update = step.routes.expect("the first step has the routes");
        assert!(update.reset && update.rows.contains_key("web"), "{update:?}");
        participant.report(|report| report.set_position(&step.position));
        until("the revision", async || catalog.tables().report().revisions.get("routes") == Some(&1)).await;
        assert_eq!(Vec::from_iter(catalog.tables().report().problems.into_values()), ["FAILED: bad"]);
    }
}
