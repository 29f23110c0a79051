//! Groups, fleets and services. Each application is a member, and follows all members.

use std::collections::BTreeMap;

use zk_recipes::discovery::{Record, RecordType, Registration};
use zk_recipes::group::{Agent, FleetEvent, FleetOptions};
use zk_recipes::{Ddns, Fleet, Group, PersistentNode, Registry, Result, ServiceInstance};

use crate::apps::AppReport;
use crate::apps::task::AppTask;

const SERVICE: &str = "web";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemberKind {
    Group,
    Fleet,
    Discovery,
}

impl MemberKind {
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::Group => "/group",
            Self::Fleet => "/fleet",
            Self::Discovery => "/services",
        }
    }
}

/// The state of each member, by its id. The state of a service's instance is its port.
pub(crate) type MemberStates = BTreeMap<String, String>;

#[derive(Debug, Clone)]
pub(crate) enum MemberReport {
    /// The application wants to be this member, instead of any earlier one.
    Announced { id: String, state: String },
    /// The member with this id begins to leave on purpose.
    Leaving(String),
    /// The recipe with this name shows these members.
    Shown(&'static str, MemberStates),
    /// The stream of the fleet has returned an event.
    Event(FleetEvent),
}

/// The name of the view that the events of a fleet build up.
pub(crate) const FLEET_VIEW: &str = "FleetEvents";

pub(super) fn start(task: &mut AppTask, kind: MemberKind) {
    task.spawn(|task| join_and_leave(task, kind));
    match kind {
        MemberKind::Group => task.spawn_background(follow_group),
        MemberKind::Fleet => task.spawn_background(follow_fleet),
        MemberKind::Discovery => {
            task.spawn_background(follow_provider);
            task.spawn_background(follow_dns_records);
        }
    }
}

/// Changes the state of a member, or replaces the member. The last member stays.
async fn join_and_leave(mut task: AppTask, kind: MemberKind) {
    let announce = |task: &AppTask, id: &str, state: u16| {
        let (id, state) = (id.to_owned(), state.to_string());
        task.report(AppReport::Member(
            kind,
            MemberReport::Announced { id, state },
        ));
    };
    let mut state = 1;
    loop {
        let id = task.draw_member_id();
        announce(&task, &id, state);
        let member = AnyMember::join(&task, kind, &id, state);
        loop {
            if !task.wait_think_time().await {
                return task.spawn_background(|_| member.stay());
            }
            state += 1;
            if task.random.chance(300) {
                break;
            }
            announce(&task, &id, state);
            task.allow_transient("state of a member", member.set(state).await);
        }
        if task.random.chance(700) {
            task.report(AppReport::Member(kind, MemberReport::Leaving(id)));
            task.allow_transient("leave", member.leave().await);
        }
    }
}

async fn follow_group(task: AppTask) {
    let mut cache = Group::new(&task.zk, MemberKind::Group.path()).members();
    loop {
        let snapshot = cache.current();
        let states = snapshot.iter().map(|node| {
            (
                node.name().to_owned(),
                String::from_utf8_lossy(node.data()).into_owned(),
            )
        });
        report_view(&task, MemberKind::Group, "Group", states.collect());
        if let Err(error) = cache.changed().await {
            return task.report_failure("group", &error);
        }
    }
}

async fn follow_fleet(mut task: AppTask) {
    let options = FleetOptions::default().grace(task.think_time / 2 * task.random.pick(&[0, 1]));
    let mut events = Fleet::with_options(&task.zk, MemberKind::Fleet.path(), options).events();
    report_view(&task, MemberKind::Fleet, FLEET_VIEW, MemberStates::new());
    while let Some(event) = task.expect_item("fleet", events.next().await) {
        task.report(AppReport::Member(
            MemberKind::Fleet,
            MemberReport::Event(event),
        ));
    }
}

/// Reports the instances that the provider chooses. It uses them in turn.
async fn follow_provider(task: AppTask) {
    let registry: Registry = Registry::new(&task.zk, MemberKind::Discovery.path());
    let mut provider = registry.provider(SERVICE);
    loop {
        let chosen = (0..provider.current().len()).filter_map(|_| provider.choose());
        let states = chosen.map(|chosen| (chosen.id.clone(), chosen.port.unwrap_or(0).to_string()));
        report_view(&task, MemberKind::Discovery, "Provider", states.collect());
        if let Err(error) = provider.changed().await {
            return task.report_failure("provider", &error);
        }
    }
}

async fn follow_dns_records(task: AppTask) {
    let mut ddns = Ddns::new(&task.zk, MemberKind::Discovery.path());
    loop {
        let records = ddns.lookup(SERVICE, RecordType::Srv).unwrap_or_default();
        let states = records.iter().filter_map(|record| match record {
            Record::Srv { target, port, .. } => {
                Some((target.split('.').next()?.to_owned(), port.to_string()))
            }
            _ => None,
        });
        report_view(&task, MemberKind::Discovery, "Ddns", states.collect());
        if let Err(error) = ddns.changed().await {
            return task.report_failure("DNS records", &error);
        }
    }
}

fn report_view(task: &AppTask, kind: MemberKind, recipe: &'static str, states: MemberStates) {
    task.report(AppReport::Member(kind, MemberReport::Shown(recipe, states)));
}

#[derive(Debug)]
enum AnyMember {
    Node(PersistentNode),
    Agent(Agent),
    Instance(Registration, Box<ServiceInstance>),
}

impl AnyMember {
    fn join(task: &AppTask, kind: MemberKind, id: &str, state: u16) -> Self {
        let (zk, path) = (&task.zk, kind.path());
        match kind {
            MemberKind::Group => Self::Node(Group::new(zk, path).join(id, state.to_string())),
            MemberKind::Fleet => Self::Agent(Fleet::new(zk, path).join(id, state.to_string())),
            MemberKind::Discovery => {
                let instance = ServiceInstance::new(SERVICE, id)
                    .address("10.0.1.1")
                    .port(state);
                let registration = Registry::new(zk, path).register(instance.clone());
                Self::Instance(registration.expect("a valid instance"), Box::new(instance))
            }
        }
    }

    async fn set(&self, state: u16) -> Result<()> {
        match self {
            Self::Node(node) => node.set(state.to_string()).await,
            Self::Agent(agent) => agent.set(state.to_string()).await,
            Self::Instance(registration, instance) => {
                registration.set(instance.clone().port(state)).await
            }
        }
    }

    async fn leave(self) -> Result<()> {
        match self {
            Self::Node(node) => node.leave().await,
            Self::Agent(agent) => agent.leave().await,
            Self::Instance(registration, _) => registration.leave().await,
        }
    }

    /// Keeps the member until the end of the simulation.
    async fn stay(self) {
        std::future::pending().await
    }
}
