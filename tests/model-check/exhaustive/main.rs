//! Exhaustive model checking of the protocols behind the guarantees. The invariants hold with all
//! rules, and removing a rule produces a counterexample.

#![allow(clippy::print_stdout, reason = "the tests report the size of each state space")]

mod fire_once;
mod fire_once_rules;
mod lease;
mod lease_rules;

use stateright::{Checker, HasDiscoveries, Model};

/// Visits every state. Fails if an invariant is violated or a `sometimes` property is unreachable.
fn exhaust<M>(model: M) -> impl Checker<M>
where
    M: Model + Send + Sync + 'static,
    M::State: std::fmt::Debug + std::hash::Hash + Send + Sync + Clone + PartialEq,
    M::Action: std::fmt::Debug + PartialEq + Clone,
{
    let checker = model.checker().threads(threads()).spawn_bfs().join();
    checker.assert_properties();
    let (states, steps) = (checker.unique_state_count(), checker.state_count());
    println!("{states} states by {steps} steps, {} deep", checker.max_depth());
    checker
}

/// Returns the shortest counterexample to a property, or `None` if it exceeds `steps_max`.
fn counterexample<M>(
    model: impl Fn() -> M,
    property: &'static str,
    steps_max: usize,
) -> Option<Vec<M::Action>>
where
    M: Model + Send + Sync + 'static,
    M::State: std::fmt::Debug + std::hash::Hash + Send + Sync + Clone + PartialEq,
    M::Action: std::fmt::Debug + PartialEq + Clone,
{
    // Use iterative deepening, because the checker keeps only the last counterexample of a search.
    (1..=steps_max).find_map(|steps| {
        let wanted = HasDiscoveries::AnyOf([property].into());
        // Use one thread. With more, a state may first be reached by a longer path and be cut off.
        let checker = model().checker().target_max_depth(steps + 2);
        let checker = checker.finish_when(wanted).spawn_bfs().join();
        checker.discovery(property).map(stateright::Path::into_actions)
    })
}

fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
