//! Packed versions: they read back exactly, and cost about as much as their changes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{
    AdvanceClock, DeleteWorkflow, PutBundle, PutWorkflow, SetBundle, StartRun, UpgradeCluster,
    VERSIONS_KEPT_MAX, WorkflowSource,
};
use quorate_model::workflow::{Action, Definition};
use quorate_model::{Command, Entry, FormatVersion, Json, LogIndex, Name, RunId, State, UnixMs};
use serde_json::json;

use crate::notation::{self, name};
use crate::rng::Rng;
use crate::script::bundle_id;

const BUNDLES: u32 = 200;
const TASK_LINES: usize = 12;

fn apply(state: &mut State, command: Command) {
    let index = state.applied().0 + 1;
    let entry = Entry { proposed_at: UnixMs(index), requests: vec![command.into()] };
    let answer = state.apply(LogIndex(index), entry).answers.remove(0);
    answer.reply.expect("the command is valid");
}

fn upgrade(to: FormatVersion) -> Command {
    Command::UpgradeCluster(UpgradeCluster { to, release_hold: false })
}

fn state_at(format: FormatVersion) -> State {
    let mut state = State::default();
    apply(&mut state, upgrade(format));
    for id in (0..BUNDLES).map(bundle_id) {
        apply(
            &mut state,
            Command::PutBundle(PutBundle { id, bytes: 1, files: 1, uploader: Default::default() }),
        );
    }
    state
}

fn put(name: &Name, definition: Definition) -> Command {
    Command::PutWorkflow(PutWorkflow {
        name: name.clone(),
        definition,
        expected: None,
        commit: Default::default(),
    })
}

fn set_bundle(state: &mut State, name: &Name, number: u32) {
    let (expected, bundle) = (state.workflows()[name].tag(), bundle_id(number));
    apply(
        state,
        Command::SetBundle(SetBundle {
            name: name.clone(),
            expected,
            bundle,
            commit: Default::default(),
        }),
    );
}

/// Returns a line of about 80 bytes that does not compress.
fn line(rng: &mut Rng) -> String {
    let text: String = (0..6).map(|_| format!("{:012x}", rng.below(1 << 48))).collect();
    format!("echo \"{text}\"\n")
}

fn lines(rng: &mut Rng, tasks: usize) -> Vec<String> {
    (0..tasks * TASK_LINES).map(|_| line(rng)).collect()
}

/// Builds a workflow with the lines in its scripts and in its source, as the compiler does.
fn workflow(lines: &[String]) -> Definition {
    let ids: Vec<_> = (0..lines.len() / TASK_LINES).map(|at| format!("t{at}")).collect();
    let mut definition = notation::workflow(&ids.join(" ")).expect("the notation is valid");
    for (task, lines) in definition.tasks.iter_mut().zip(lines.chunks(TASK_LINES)) {
        let params = Json::new(&json!({ "script": lines.concat() }));
        task.action = Action::Work { kind: name("run"), params };
    }
    Definition { source: lines.join("      "), ..definition }
}

fn snapshot(state: &State) -> Vec<u8> {
    let encode = || bincode::serde::encode_to_vec(state, bincode::config::standard());
    state.cluster_version().scope(encode).expect("the state fits its cluster version")
}

fn restarted(state: &State) -> State {
    let bytes = snapshot(state);
    let decode = || bincode::serde::decode_from_slice(&bytes, bincode::config::standard());
    state.cluster_version().scope(decode).expect("the snapshot decodes").0
}

/// Asserts that the state has the last versions of `stored`, through every way of reading them.
fn assert_holds(state: &State, stored: &BTreeMap<Name, Vec<Definition>>) {
    assert_eq!((state.check(), state.check_packed_versions()), (Ok(()), Ok(())));
    let of_runs = state.runs().values().filter_map(|run| *state.definition(run.definition).bundle);
    let (mut bundles, hash) = (of_runs.collect::<BTreeSet<_>>(), state.hash());
    for (name, all) in stored {
        assert_eq!(state.version_outlines(name).count(), all.len().min(VERSIONS_KEPT_MAX));
        for (outline, expected) in state.version_outlines(name).zip(all.iter().rev()) {
            assert_eq!(state.version_definition(name, outline.number).as_deref(), Some(expected));
            assert_eq!(**state.definition(outline.version.definition), *expected);
            assert_eq!((outline.bundle, outline.tasks), (*expected.bundle, expected.tasks.len()));
            bundles.extend(outline.bundle);
        }
    }
    assert_eq!(state.bundles_in_use(), bundles);
    assert_eq!(state.hash(), hash, "reading changes nothing");
}

#[test]
fn versions_survive_edits_rollbacks_copies_runs_and_restarts() {
    let (mut rng, mut state) = (Rng::new(1), state_at(FormatVersion::V3));
    let (mut text, mut stored) = (lines(&mut rng, 3), BTreeMap::<Name, Vec<Definition>>::new());
    let mut seen = vec![workflow(&text)];
    for step in 0..600 {
        let name = name(["a", "b"][rng.index(2)]);
        let all = stored.entry(name.clone()).or_default();
        let mut next = seen[rng.index(seen.len())].clone();
        match (rng.below(4), all.last()) {
            (0, Some(latest)) => {
                next.clone_from(latest);
                next.bundle.0 = Some(bundle_id(step % BUNDLES));
                set_bundle(&mut state, &name, step % BUNDLES);
            }
            (1, Some(_)) => {
                let at = all.len() - 1 - rng.index(all.len().min(VERSIONS_KEPT_MAX));
                let (run, version) = (RunId(uuid::Uuid::from_u128(step.into())), at + 1);
                let source = WorkflowSource::Stored { name, version: version.try_into().unwrap() };
                apply(&mut state, Command::StartRun(Box::new(StartRun::new(run, source))));
                assert_eq!(**state.definition(state.runs()[&run].definition), all[at]);
                continue;
            }
            (2, _) => apply(&mut state, put(&name, next.clone())),
            _ => {
                text[rng.index(3 * TASK_LINES)] = line(&mut rng);
                next = workflow(&text[rng.index(3) * TASK_LINES..]);
                apply(&mut state, put(&name, next.clone()));
            }
        }
        seen.push(next.clone());
        all.push(next);
        all.dedup();
        if step % 20 == 0 {
            assert_holds(&state, &stored);
            assert_holds(&restarted(&state), &stored);
        }
    }
    while let Some((name, all)) = stored.pop_first() {
        assert!(all.len() > VERSIONS_KEPT_MAX);
        apply(&mut state, Command::DeleteWorkflow(DeleteWorkflow { name, expected: None }));
        assert_holds(&state, &stored);
    }
}

#[test]
fn old_version_costs_about_as_much_as_its_change() {
    let (mut rng, name) = (Rng::new(2), name("etl"));
    let mut text = lines(&mut rng, 30);
    let (mut first, source_bytes) = (state_at(FormatVersion::V3), workflow(&text).source.len());
    apply(&mut first, put(&name, workflow(&text)));
    let cost = |change: &mut dyn FnMut(&mut State, u32)| {
        let mut state = first.clone();
        (0..20).for_each(|round| change(&mut state, round));
        (snapshot(&state).len() - snapshot(&first).len()) / 20
    };
    let files = cost(&mut |state, round| set_bundle(state, &name, round));
    let one_line = cost(&mut |state, _| {
        text[rng.index(30 * TASK_LINES)] = line(&mut rng);
        apply(state, put(&name, workflow(&text)));
    });
    let rewrite = cost(&mut |state, _| apply(state, put(&name, workflow(&lines(&mut rng, 30)))));
    assert!(files < 80 && one_line < 200, "{files} and {one_line} bytes");
    assert!(rewrite < source_bytes * 5 / 4, "{rewrite} bytes for a source of {source_bytes}");
}

#[test]
fn upgrade_packs_old_versions_over_several_entries() {
    let (mut rng, mut state) = (Rng::new(3), state_at(FormatVersion::V2));
    let mut stored = BTreeMap::<Name, Vec<Definition>>::new();
    for name in ["a", "b", "c", "d"].map(name) {
        let mut definition = workflow(&lines(&mut rng, 50));
        for number in 0..50 {
            definition.bundle.0 = Some(bundle_id(number));
            apply(&mut state, put(&name, definition.clone()));
            stored.entry(name.clone()).or_default().push(definition.clone());
        }
    }
    let before = snapshot(&state).len();
    apply(&mut state, upgrade(FormatVersion::V3));
    assert!(state.is_packing_versions());
    state = restarted(&state);
    assert_holds(&state, &stored);

    // Workflows may change while they wait for their turn.
    stored.remove("a");
    apply(&mut state, Command::DeleteWorkflow(DeleteWorkflow { name: name("a"), expected: None }));
    set_bundle(&mut state, &name("b"), 0);
    stored.entry(name("b")).and_modify(|all| all.push(all[0].clone()));
    while state.next_deadline().is_some() {
        apply(&mut state, Command::AdvanceClock(AdvanceClock {}));
    }
    assert_holds(&state, &stored);
    assert!(snapshot(&state).len() < before / 50);
}
