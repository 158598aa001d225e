//! Deploys and renames among random commands.

use std::sync::Arc;

use quorate_model::command::{Deploy, PutWorkflow, UpgradeCluster};
use quorate_model::{
    Command, Content, Declared, DeployCause, FormatVersion, Name, SettingKey, State, UnixMs,
    WorkflowChange,
};
use uuid::Uuid;

use crate::notation;
use crate::random_commands::RandomCommands;
use crate::replicas::Replicas;
use crate::rng::{Rng, with_seeds};

/// The random commands use the first two.
const NAMES: [&str; 3] = ["inner", "w", "renamed"];

fn change(rng: &mut Rng, commands: &mut RandomCommands, state: &State) -> WorkflowChange {
    let [name, former] = [(); 2].map(|()| notation::name(NAMES[rng.index(NAMES.len())]));
    let exists = |name: &Name| state.workflows().contains_key(name);
    let renamed_from = Some(former).filter(|it| exists(it) && (!exists(&name) || rng.percent(5)));
    let stored = state.workflows().get(renamed_from.as_ref().unwrap_or(&name));
    let expected = stored.filter(|_| rng.percent(95)).map(|it| it.tag()).unwrap_or_default();
    let content = match rng.below(10) {
        0 => Content::Deleted,
        1..=4 if stored.is_some() => Content::Same,
        _ => Content::Whole(Arc::new(commands.definition())),
    };
    WorkflowChange { renamed_from, ..WorkflowChange::new(name, expected, content) }
}

fn deploy(rng: &mut Rng, commands: &mut RandomCommands, state: &State) -> Deploy {
    let mut deploy = Deploy {
        draft: Uuid::from_u128(rng.below(1 << 60).into()),
        workflows: (0..=rng.below(2)).map(|_| change(rng, commands, state)).collect(),
        part: Some(0),
        is_last: rng.percent(90),
        ..Deploy::default()
    };
    let slots = u32::try_from(rng.below(9)).expect("it fits") + 1;
    let pool = SettingKey::Pool(notation::name("deployed"));
    deploy.settings.push((pool, Some(Declared::Pool(slots))));
    if let Some((&id, last)) = state.deploys().last_key_value().filter(|_| rng.percent(30)) {
        let deleted = last.workflows.iter().filter(|it| it.deleted_definition().is_some());
        let back = |name: &Name| {
            WorkflowChange::new(name.clone(), Default::default(), Content::Reinstated)
        };
        deploy.workflows = deleted.map(|it| back(&it.name)).collect();
        deploy.head.cause = DeployCause::Rollback(id);
    }
    deploy
}

/// The latest version of each workflow, and the slots of each pool.
fn deployed(state: &State) -> Vec<(Name, u32)> {
    let versions = state.workflows().iter().map(|(name, it)| (name.clone(), it.latest().0));
    versions.chain(state.pools().iter().map(|(name, it)| (name.clone(), it.slots))).collect()
}

#[test]
fn deploy_takes_effect_whole_or_not_at_all_and_keeps_the_invariants() {
    with_seeds(60, &["Refused", "Renamed", "RenamedWithRuns", "Reinstated"], |seed| {
        let (mut commands, mut rng) = (RandomCommands::new(Rng::new(seed)), Rng::new(!seed));
        let mut replicas = Replicas::default();
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        replicas.propose(UnixMs(1), vec![Command::UpgradeCluster(upgrade).into()]);
        for _ in 0..300 {
            let (at, requests) = commands.entry(&replicas.state);
            commands.remember(replicas.propose(UnixMs(at), requests).effects);
            if rng.percent(85) {
                continue;
            }
            let (before, sent) =
                (replicas.state.clone(), deploy(&mut rng, &mut commands, &replicas.state));
            let request = Command::Deploy(Box::new(sent.clone())).into();
            let applied = replicas.propose(before.now(), vec![request]);
            let (is_refused, after) = (applied.answers[0].reply.is_err(), &replicas.state);
            commands.remember(applied.effects);
            let mut seen = Vec::from_iter(is_refused.then_some("Refused"));
            if is_refused || !sent.is_last {
                assert_eq!(deployed(after), deployed(&before), "{sent:?}");
            } else if let [only] = &sent.workflows[..] {
                assert_eq!(
                    after.workflows().contains_key(&only.name),
                    only.content != Content::Deleted
                );
                seen.extend((only.content == Content::Reinstated).then_some("Reinstated"));
                if let Some(former) = &only.renamed_from {
                    assert_eq!(after.runs_of(former.as_str()).count(), 0);
                    let has_runs = before.runs_of(former.as_str()).next().is_some();
                    seen.push(if has_runs { "RenamedWithRuns" } else { "Renamed" });
                }
            }
            replicas.seen.extend(seen.into_iter().map(str::to_owned));
        }
        replicas.agree();
        replicas.seen
    });
}

#[test]
fn deploys_can_share_an_entry() {
    let mut replicas = Replicas::default();
    let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
    replicas.propose(UnixMs(1), vec![Command::UpgradeCluster(upgrade).into()]);
    let deploys = NAMES.iter().zip(1..).map(|(name, draft)| {
        let content = Content::Whole(Arc::new(notation::workflow("a").unwrap()));
        let workflows =
            vec![WorkflowChange::new(notation::name(name), Default::default(), content)];
        let draft = Uuid::from_u128(draft);
        Command::Deploy(Box::new(Deploy { draft, workflows, is_last: true, ..Deploy::default() }))
            .into()
    });
    let put = |name| PutWorkflow {
        name: notation::name(name),
        definition: notation::workflow("a").unwrap(),
        expected: None,
        commit: Default::default(),
    };
    let puts = ["a", "b", "c"].map(|name| Command::PutWorkflow(put(name)).into());
    replicas.propose(UnixMs(2), puts.into_iter().chain(deploys).collect());
    assert_eq!((replicas.state.deploys().len(), replicas.state.workflows().len()), (3, 6));
}
