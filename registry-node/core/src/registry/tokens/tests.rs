use std::{fs, sync::Arc};

use registry_catalog::{AUTH_LEVEL, Grants, InstanceId, ServiceName, Spec};
use tokio::time::Instant;

use crate::{
    access::{Access, AccessConfig, Credential},
    config::Config,
    consensus::test_support::SingleNode,
    lease::LeaseKeeper,
    registry::{Caller, Client, Error, Gate, Registry, RestoreMode},
};

const ROOT_TOKEN: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// An older member could read neither tokens nor identities.
#[tokio::test]
async fn tokens_and_identities_need_level_2() {
    for feature_level in [AUTH_LEVEL - 1, AUTH_LEVEL] {
        let node = SingleNode::start(Config { feature_level, ..Config::default() }).await;
        let SingleNode { config, consensus, watchable, metrics, dir, .. } = node;
        consensus
            .await_initial_level(Instant::now() + config.limits.call_timeout)
            .await
            .expect("the only member");
        let file = dir.path().join("root.token");
        fs::write(&file, ROOT_TOKEN).expect("writable");
        let access = AccessConfig { root_token_file: Some(file), ..AccessConfig::default() };
        let access = Access::open(&access, metrics.clone()).expect("the file is valid");
        let (keeper, _queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics);
        let gate =
            Gate::start(Registry::new(consensus, watchable.clone(), keeper, Arc::new(config.limits)), access);
        gate.ready().await.expect("the node is the leader");
        let client = Client { credential: Credential::token(ROOT_TOKEN.as_bytes()), address: None };
        let root = gate.authenticate(client, "test").await.expect("the token is valid");

        let spec = |id| {
            Spec::new(
                InstanceId::new(id).expect("valid"),
                ServiceName::new("web").expect("valid"),
                "http://a",
            )
        };
        root.register(spec("a"), None, Caller::default()).await.expect("allowed");
        root.restore(vec![(spec("b"), Default::default())], RestoreMode::Keep).await.expect("allowed");
        let identities: Vec<_> =
            watchable.read(|catalog| catalog.records().map(|it| it.changed.identity.clone()).collect());
        let is_supported = feature_level == AUTH_LEVEL;
        assert_eq!(identities, [if is_supported { "root" } else { "" }; 2]);

        for error in [
            root.create_token("ci", Grants::admin(), None, Caller::default()).await.err(),
            root.revoke_token("ci", Caller::default()).await.err(),
            root.restore_tokens(Vec::new(), Caller::default()).await.err(),
        ] {
            assert!(
                matches!((is_supported, &error), (true, None) | (false, Some(Error::TokensUnsupported))),
                "{error:?}"
            );
        }
    }
}
