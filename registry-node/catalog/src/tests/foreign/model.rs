//! Compares the catalog at feature level 3 with a model that has no indexes, and with a replica that restarts from a
//! snapshot before every command.

use prop::sample::select;

use super::*;

const IDS: [&str; 3] = ["a", "b", "c"];
const CHECK_IDS: [&str; 2] = ["x", "y"];
const NODES: [&str; 2] = ["n1", "n2"];
const NAMES: [&str; 3] = ["web", "db", "unused"];

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "most steps are registrations")]
enum Step {
    Register(Spec),
    /// Repeats the last registration of this id.
    Repeat(&'static str),
    SetHealth(&'static str, &'static str, Health),
    SetStatus(&'static str, Status),
    Deregister(&'static str),
    Expire(Vec<&'static str>),
    Skip(u64),
}

fn health() -> impl Strategy<Value = Health> {
    select(vec![Health::Passing, Health::Warning, Health::Critical])
}

fn any_spec() -> impl Strategy<Value = Spec> {
    let check = || prop::option::of((select(vec![CheckKind::Reported, TTL, tcp()]), health()));
    let protocol = select(vec![Protocol::Consul, Protocol::Eureka]);
    let foreign =
        prop::option::weighted(0.8, (protocol, select(&NODES[..]), select(&IDS[..]), [check(), check()]));
    (select(vec!["web", "Web", "db"]), select(&IDS[..]), foreign).prop_map(|(service, name, foreign)| {
        let Some((protocol, node, client_id, checks)) = foreign else { return spec(service, name) };
        let checks = CHECK_IDS.into_iter().zip(checks);
        let checks = checks.filter_map(|(id, check)| check.map(|(kind, health)| new_check(id, kind, health)));
        let mut spec = consul(service, name, checks.collect());
        let foreign = foreign_mut(&mut spec);
        (foreign.protocol, foreign.node, foreign.client_id) = (protocol, node.into(), client_id.into());
        spec
    })
}

fn step() -> impl Strategy<Value = Step> {
    let name = || select(&IDS[..]);
    let status = select(vec![Status::Up, Status::Draining, Status::Maintenance]);
    prop_oneof![
        6 => any_spec().prop_map(Step::Register),
        3 => name().prop_map(Step::Repeat),
        6 => (name(), select(&CHECK_IDS[..]), health()).prop_map(|(id, check, to)| Step::SetHealth(id, check, to)),
        3 => (name(), status).prop_map(|(id, status)| Step::SetStatus(id, status)),
        2 => name().prop_map(Step::Deregister),
        1 => prop::collection::vec(name(), 1..3).prop_map(Step::Expire),
        1 => (0u64..60).prop_map(Step::Skip),
    ]
}

#[derive(Default)]
struct Model {
    specs: BTreeMap<InstanceId, Spec>,
    expired_in_maintenance: BTreeSet<InstanceId>,
}

impl Model {
    /// Applies a command that names the current incarnation, and returns whether it must take a revision.
    fn apply(&mut self, command: &Command) -> bool {
        let before = self.specs.clone();
        match command {
            Command::Register { spec, .. } => {
                let (mut new, old) = (Spec::clone(spec), before.get(&spec.id));
                if self.expired_in_maintenance.remove(&spec.id)
                    || old.is_some_and(|old| old.status == Status::Maintenance)
                {
                    new.status = Status::Maintenance;
                }
                for (index, check) in spec.checks().iter().enumerate() {
                    let mut stored = old.into_iter().flat_map(Spec::checks);
                    let same = stored.find(|it| it.id == check.id && it.kind == check.kind);
                    if let Some(same) = same.filter(|it| it.kind != CheckKind::Reported) {
                        foreign_mut(&mut new).checks[index] = same.clone();
                    }
                }
                self.specs.insert(spec.id.clone(), new);
                if spec.foreign.is_none() {
                    return true;
                }
            }
            Command::SetHealth { id, check, health, output, .. } => {
                if let Some(spec) = self.specs.get_mut(id).filter(|spec| spec.foreign.is_some()) {
                    for it in &mut foreign_mut(spec).checks {
                        if it.id == *check && it.health != *health {
                            (it.health, it.output) = (*health, output.clone());
                        }
                    }
                }
            }
            Command::SetStatus { id, status, .. } => match self.specs.get_mut(id) {
                Some(spec) if (spec.status, *status) != (Status::Maintenance, Status::Draining) => {
                    spec.status = *status;
                }
                None if *status == Status::Up => drop(self.expired_in_maintenance.remove(id)),
                _ => {}
            },
            Command::Deregister { id, .. } => {
                self.specs.remove(id);
                self.expired_in_maintenance.remove(id);
            }
            Command::Expire { victims, .. } => {
                for (id, _) in victims {
                    if self.specs.remove(id).is_some_and(|spec| spec.status == Status::Maintenance) {
                        self.expired_in_maintenance.insert(id.clone());
                    }
                }
            }
            other => unreachable!("{other:?} is not generated"),
        }
        self.specs != before
    }

    /// Compares every lookup of the catalog with a scan of the model.
    fn assert_matches(&self, catalog: &Catalog) {
        let same = |found: Vec<&Arc<Record>>, wanted: &dyn Fn(&Spec) -> bool| {
            let found: Vec<&Spec> = found.into_iter().map(|record| &*record.spec).collect();
            assert_eq!(found, self.specs.values().filter(|spec| wanted(spec)).collect::<Vec<_>>());
        };
        same(catalog.records().collect(), &|_| true);
        for name in ["WEB", "db", "unused"] {
            let named = catalog.list_named(name);
            same(named.iter().collect(), &|spec| spec.service.as_str().eq_ignore_ascii_case(name));
        }
        for protocol in [Protocol::Consul, Protocol::Eureka] {
            let of = |spec: &Spec| spec.foreign.clone().filter(|it| it.protocol == protocol);
            for id in IDS {
                let found = catalog.find_foreign(protocol, id).collect();
                same(found, &|spec| of(spec).is_some_and(|it| it.client_id == id));
            }
            for node in NODES {
                same(catalog.list_node(protocol, node).collect(), &|spec| {
                    of(spec).is_some_and(|it| it.node == node)
                });
            }
        }
        for id in CHECK_IDS {
            same(catalog.find_check(id).collect(), &|spec| spec.checks().iter().any(|check| check.id == id));
        }
        for node in NODES {
            let on_node = |spec: &Spec| {
                spec.foreign
                    .clone()
                    .filter(|foreign| foreign.protocol == Protocol::Consul && foreign.node == node)
            };
            for id in CHECK_IDS {
                let found = catalog.find_check_on_node(node, id).collect();
                same(found, &|spec| on_node(spec).is_some() && spec.check(id).is_some());
            }
            for id in IDS {
                let has_id = |spec: &&Spec| on_node(spec).is_some_and(|foreign| foreign.client_id == id);
                let found = catalog.find_on_node(node, id).map(|record| &*record.spec);
                assert_eq!(found, self.specs.values().find(has_id));
            }
        }
        for ServiceSummary { name, up, .. } in catalog.services() {
            let serves = |spec: &&Spec| {
                let healthy = spec.checks().iter().all(|check| check.health != Health::Critical);
                spec.service == name && spec.status == Status::Up && healthy
            };
            assert_eq!(up, self.specs.values().filter(serves).count());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn matches_the_model_and_a_restarting_replica(
        native in prop::collection::vec((select(vec!["web", "Web", "db"]), select(&IDS[..])), 0..3),
        steps in prop::collection::vec((step(), any::<bool>()), 1..40),
    ) {
        let (mut catalog, mut model, mut last) = (Catalog::default(), Model::default(), BTreeMap::new());
        for (service, name) in native {
            let proposal = register(spec(service, name));
            catalog.apply(7, &proposal);
            model.apply(&proposal.command);
        }
        let mut replica = restarted(&catalog);
        catalog.apply(7, &parse("level 3"));
        replica.apply(7, &parse("level 3"));
        for ((step, numbered), seq) in steps.into_iter().zip(1..) {
            replica = restarted(&replica);
            let before = catalog.clone();
            let reg_rev = |name: &str| before.get(&id(name)).map_or(0, |record| record.reg_rev);
            let command = match step {
                Step::Register(spec) => {
                    last.insert(spec.id.clone(), spec.clone());
                    register(spec).command
                }
                Step::Repeat(name) => register(last.get(&id(name)).cloned().unwrap_or_else(|| spec("db", name))).command,
                Step::SetHealth(name, check, to) => set_health(name, reg_rev(name), check, to, &seq.to_string()).command,
                Step::SetStatus(name, status) => Command::SetStatus { id: id(name), status, reg_rev: None },
                Step::Deregister(name) => Command::Deregister { id: id(name), reg_rev: None },
                Step::Expire(names) => {
                    Command::Expire { term: 7, victims: names.into_iter().map(|it| (id(it), reg_rev(it))).collect() }
                }
                Step::Skip(revision) => {
                    catalog.skip_to(revision);
                    replica.skip_to(revision);
                    for name in NAMES {
                        prop_assert_eq!(catalog.service_revision(name), before.service_revision(name).max(revision));
                    }
                    continue;
                }
            };
            let changed = model.apply(&command);
            if let Command::Register { spec, .. } = &command {
                prop_assert_eq!(catalog.unchanged(spec).is_none(), changed);
            }
            let origin = numbered.then(|| Origin { client: "c".into(), seq });
            let proposal = Proposal { origin, ..Proposal::new(command, Arc::default()) };
            let applied = catalog.apply(7, &proposal);
            let decoded = decode_proposal(&encode_proposal(&proposal)).expect("the proposal decodes");
            prop_assert_eq!(&applied, &replica.apply(7, &decoded));
            prop_assert_eq!(&catalog, &replica);
            prop_assert_eq!(applied.revision, before.revision() + u64::from(changed));
            prop_assert_eq!(changed, !applied.events.is_empty());
            prop_assert_eq!(decode_outcome(&encode_outcome(&applied.outcome)), Ok(applied.outcome));
            model.assert_matches(&catalog);
            for name in NAMES {
                let (old, new) = (before.service_revision(name), catalog.service_revision(name));
                if before.list_named(name) != catalog.list_named(name) {
                    prop_assert!(old < new && new == catalog.revision());
                } else if catalog.list_named(name).is_empty() {
                    prop_assert!((old..=catalog.revision()).contains(&new));
                } else {
                    prop_assert_eq!(old, new);
                }
            }
        }
    }
}
