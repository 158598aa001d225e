//! No template overflows the stack or exhausts memory, and ordinary templates keep their results.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quorate_expression::{
    Context, EXPRESSION_DEPTH_MAX, FUEL, ITEM_VISITS_MAX, Lookup, TASK_FUEL_MAX, VALUE_BYTES_MAX,
    VALUE_DEPTH_MAX, check_jinja, evaluate_condition, references, references_of_condition, render,
    render_jinja, with_task_fuel,
};
use serde_json::{Value, json};

/// Half of the 2 MiB that a server thread has. The other half is left for the callers.
const STACK_BYTES: usize = 1024 * 1024;

/// Expressions that put `X` inside a new value, visibly or lazily.
const WRAPPERS: [&str; 23] = [
    "[X]",
    "(X,)",
    "{'k': X}",
    "{X: 1}",
    "dict(k=X)",
    "namespace(k=X)",
    "loop.cycle(k=X)",
    "[X] | batch(1)",
    "[] | slice(1, X)",
    "[X] | zip([1])",
    "[1] | groupby('k', default=X)",
    "[1] | map(attribute='k', default=X)",
    "{'k': X} | items",
    "{'k': X} | dictsort",
    "X | batch(1)",
    "X | zip",
    "X[:]",
    "X[::-1]",
    "X * 1",
    "X | reverse",
    "X | chain(range(0))",
    "[X] | map('reverse') | first",
    "[X] | sum(start=[])",
];

/// How many of [`WRAPPERS`] add a visible level. The others return a list equal to their input.
const NESTING_WRAPPERS: usize = 16;

/// Expressions that recurse over `X`.
const READERS: [&str; 8] = [
    "X",
    "X | string | length",
    "X ~ ''",
    "X == [X]",
    "[X, [X]] | sort | unique | length",
    "{X: 1} | length",
    "'%s' | format(X)",
    "debug(X) | length",
];

fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(test).unwrap().join().unwrap();
}

#[derive(Debug, Default)]
struct Counting(AtomicUsize);

impl Lookup for Counting {
    fn get(&self, key: &str) -> Option<Value> {
        self.0.fetch_add(1, Ordering::Relaxed);
        (key == "region").then(|| json!("eu"))
    }
}

fn context() -> Context {
    let mut context = Context::default();
    context.set("params", &json!({"n": 1, "long": "x".repeat(100_000)}));
    context.set_lookup("vars", Arc::new(Counting::default()));
    context.set_lookup("env", Arc::new(Counting::default()));
    context
}

fn rendered(text: &str) -> Result<String, String> {
    render(text, &context()).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_exceeds(text: &str, limit: &str) {
    let shown = &text[..text.len().min(200)];
    let Err(reason) = rendered(text) else { panic!("accepted: {shown}") };
    assert!(reason.contains(limit), "{shown}: {reason}");
}

/// A template that sets `n.a` to `step` in each of `rounds` rounds, and then prints `reader`.
fn looped(step: &str, rounds: usize, reader: &str) -> String {
    let (step, reader) = (step.replace('X', "n.a"), reader.replace('X', "n.a"));
    format!(
        "${{% set n = namespace(a=[1]) %}}${{% for i in range({rounds}) %}}\
         ${{% set n.a = {step} %}}${{% endfor %}}${{{{ {reader} }}}}"
    )
}

/// Every kind of chain that deepens the syntax tree, with `links` links.
fn chains(links: usize) -> Vec<String> {
    let suffixes = [
        " + 1",
        " + params.n",
        " - 1",
        " ~ ''",
        " / 1",
        " // 1",
        " % 2",
        " ** 1",
        " and 1",
        " or 1",
        " or params.n == 2",
        " | int",
        " is defined",
        ".a",
        ".or",
        "[0]",
        "[:]",
        "()",
        " if 1",
        " if 0 else 1",
    ];
    let mut all: Vec<String> =
        suffixes.iter().map(|link| format!("params.n{}", link.repeat(links))).collect();
    all.extend(["not ", "- "].map(|link| format!("{}1", link.repeat(links))));
    all.push(format!("[1][0]{}", " * 1".repeat(links / 2)));
    all.push(format!("1{}", " is not odd | int".repeat(links / 3)));
    let mut all: Vec<String> = all.iter().map(|inner| format!("${{{{ {inner} }}}}")).collect();
    all.extend([
        format!("${{{{ params{} }}}}", ".a".repeat(links)),
        format!("${{% if false %}}{}${{% endif %}}", "${% elif false %}".repeat(links)),
        format!("${{% filter trim{} %}}x${{% endfilter %}}", " | trim".repeat(links)),
        format!("${{% set a{} = 1 %}}", ".a".repeat(links)),
        format!("${{% set {}a{} = 1 %}}", "(".repeat(links), ")".repeat(links)),
    ]);
    all
}

#[test]
fn long_chains_fail_validation_and_rendering_alike() {
    on_small_stack(|| {
        let limit = format!("depth limit of {EXPRESSION_DEPTH_MAX} ");
        for text in [EXPRESSION_DEPTH_MAX + 10, 100_000].into_iter().flat_map(chains) {
            assert_exceeds(&text, &limit);
            assert!(references(&text).unwrap_err().reason.contains(&limit));
        }
        let condition = format!("{}true", "not ".repeat(4_000));
        assert!(references_of_condition(&condition).unwrap_err().reason.contains(&limit));
        let error = evaluate_condition(&condition, &context()).unwrap_err();
        assert!(error.to_string().contains(&limit));
        let jinja = format!("{{{{ a{} }}}}", "+a".repeat(50_000));
        assert!(check_jinja(&jinja).unwrap_err().to_string().contains(&limit));
        assert!(render_jinja(&jinja, ()).unwrap_err().to_string().contains(&limit));
    });
}

#[test]
fn chains_at_the_limit_fit_on_the_stack() {
    on_small_stack(|| {
        // The engine's own limit allows about this many blocks around a chain.
        let (open, close) = ("${% with %}".repeat(140), "${% endwith %}".repeat(140));
        for text in chains(EXPRESSION_DEPTH_MAX - 10) {
            let text = format!("{open}{text}{close}");
            assert_eq!(references(&text).err(), None);
            assert!(!rendered(&text).unwrap_or_else(|reason| reason).contains("depth limit"));
        }
    });
}

#[test]
fn chains_in_nested_brackets_add_up() {
    let nested =
        (0..50).fold("1".to_owned(), |inner, _| format!("({inner}{})", "|int".repeat(900)));
    on_small_stack(move || assert_exceeds(&format!("${{{{ {nested} }}}}"), "depth limit"));
}

#[test]
fn wide_templates_are_not_deep() {
    let list = format!("${{{{ [{}] | length }}}}", "params.n + 1, ".repeat(5_000));
    assert_eq!(rendered(&list).unwrap(), "5000");
    let branches = "${% if params.n == 2 %}a${% elif params.n %}b${% endif %}".repeat(2_000);
    assert_eq!(rendered(&branches).unwrap(), "b".repeat(2_000));
    let quoted = "1+".repeat(5_000);
    let raw = format!("${{% raw %}}${{{{ {quoted} }}}}${{% endraw %}}${{{{ '{quoted}' }}}}");
    assert_eq!(rendered(&raw).unwrap(), format!("${{{{ {quoted} }}}}{quoted}"));
}

#[test]
fn deep_values_are_rejected() {
    on_small_stack(|| {
        let limit = format!("nesting limit of {VALUE_DEPTH_MAX} levels");
        for wrapper in WRAPPERS[..NESTING_WRAPPERS].iter().chain(&["n", "[n]"]) {
            assert_exceeds(&looped(wrapper, 9_000, "1"), &limit);
        }
        assert_exceeds(&looped("vars | chain(X)", 9_000, "1").replace("[1]", "{}"), &limit);
        assert_exceeds(
            &format!("${{% set a = 1 %}}{}", "${% set a = [a] %}".repeat(9_000)),
            &limit,
        );
        assert_exceeds("${{ 'a' | map(*(['map'] * 5000)) }}", "write each argument out");
        for reader in READERS {
            let read = rendered(&looped("[X]", VALUE_DEPTH_MAX - 5, reader));
            assert!(read.is_ok(), "{reader}: {read:?}");
        }
    });
}

#[test]
fn lazy_sequences_and_loops_hide_no_depth() {
    on_small_stack(|| {
        for wrapper in &WRAPPERS[NESTING_WRAPPERS..] {
            assert_eq!(rendered(&looped(wrapper, 4_000, "X")).as_deref(), Ok("[1]"), "{wrapper}");
        }
        let maps = looped("X | chain({'k': i})", 4_000, "X").replace("[1]", "{}");
        assert_eq!(rendered(&maps).unwrap(), r#"{"k":3999}"#);
        let loops = "${% set n = namespace(a=1) %}${% for i in range(6000) %}${% for j in [1] %}\
                     ${% do loop.changed(n.a, loop) %}${% set n.a = loop %}${% endfor %}${% endfor %}";
        assert_eq!(rendered(loops).unwrap(), "");
    });
}

#[test]
fn a_namespace_cannot_contain_itself() {
    let text = "${% set n = namespace(a=1) %}${% set n.a = n %}${{ n }}";
    assert_eq!(rendered(text).unwrap(), r#"{"a":{"a":1}}"#);
}

#[test]
fn values_that_are_small_only_until_printed_are_rejected() {
    let limit = format!("size limit of {VALUE_BYTES_MAX} bytes");
    let folded = format!("${{{{ ['{}'] * 100000000 ~ '' }}}}", "x".repeat(1_000));
    assert_eq!(references(&folded), Ok([].into()), "validation must not compute the value");
    for text in [
        &folded,
        &looped("[X, X]", 100, "X | string"),
        &looped("X + X", 100, "X | string"),
        "${{ ([params.long] * 1000000) | string }}",
        "${{ [] | slice(10000, params.long) | string }}",
        "${{ ('%(a)s' * 10000) | format({'a': params.long}) }}",
    ] {
        assert_exceeds(text, &limit);
    }
    let variables: String =
        (0..2_000).map(|at| format!("${{% set v{at} = params.long %}}")).collect();
    assert_exceeds(&format!("{variables}${{{{ debug() }}}}"), "debug() output exceeds");
    let fields = variables.replace("set v", "set n.v");
    assert_exceeds(&format!("${{% set n = namespace() %}}{fields}"), &limit);
}

#[test]
fn work_that_costs_few_steps_is_limited() {
    let limit = format!("limit of {ITEM_VISITS_MAX} visits");
    for text in [
        "${{ range(5000) | sort(attribute='a,' * 500000) }}",
        "${{ (['x' * 200] * 100000) | sum(start='') }}",
        "${{ ('a' * 1000000) | trim('b' * 1000000 ~ 'a') }}",
    ] {
        assert_exceeds(text, &limit);
    }
}

#[test]
fn templates_of_one_task_share_a_limit() {
    let costly = "${% for a in range(1000) %}${% for b in 'x' * 1000 %}${% endfor %}${% endfor %}";
    assert_exceeds(costly, &format!("limit of {FUEL} steps"));
    let limit = format!("limit of {TASK_FUEL_MAX} steps");
    with_task_fuel(|| {
        let mut reasons = (0..=TASK_FUEL_MAX / FUEL).map(|_| rendered(costly).unwrap_err());
        assert!(reasons.any(|reason| reason.contains(&limit)));
        with_task_fuel(|| assert_exceeds("${{ 1 }}", &limit));
    });
    assert_eq!(rendered("${{ 1 }}").unwrap(), "1");
}

#[test]
fn lookups_are_cached() {
    let (mut context, lookup) = (Context::default(), Arc::new(Counting::default()));
    context.set_lookup("env", Arc::clone(&lookup) as Arc<dyn Lookup>);
    let text =
        "${% for i in range(3) %}${{ env.region }}${{ env.zone | default('-') }}${% endfor %}";
    assert_eq!(render(text, &context).unwrap(), "eu-eu-eu-");
    assert_eq!(lookup.0.load(Ordering::Relaxed), 2);
}

#[test]
fn engine_panics_become_errors() {
    for text in ["${% for i in [1] %}${{ loop.cycle() }}${% endfor %}", "${{ [vars, env] | sort }}"]
    {
        assert_exceeds(text, "the template engine failed");
    }
}

#[test]
fn checks_do_not_change_results() {
    let data = json!({"rows": [{"k": "a", "v": 1}, {"k": "b", "v": 2}, {"k": "a", "v": 3}]});
    for text in [
        "{{ rows | groupby('k') }} {% for k, l in rows | groupby('k') %}{{ k }}{{ l[0].v }}{% endfor %}",
        "{% for g in rows | groupby('k') %}{{ g.grouper }}{{ g.list | sum(attribute='v') }}{% endfor %}",
        "{{ [1] + [2] }} {{ [1, 2] * 2 }} {{ 2 * [3][0] * 4 // 3 }} {{ (1,) * 2 }} {{ 'a' * [2][0] }}",
        "{{ ([1] + [2]) is sequence }} {{ [1] | chain([2]) is sequence }} {{ range(5)[1:][-1] }}",
        "{{ rows[0] | items }} {{ rows[0] | chain({'v': 9}) }} {{ [1, 2] | zip('ab') | reverse }}",
        "{% for r in rows %}{{ loop.changed(r.k) }}{{ loop.changed(r.k) }}{{ loop.cycle(*[1, 2]) }}{% endfor %}",
        "{% for r in rows if r.v > 1 and r.k in ['a', 'b'] %}{{ r.v }}{% else %}-{% endfor %}",
        "{% for x in [[1, [2]], 3] recursive %}{{ loop(x) | upper if x is iterable else x }}{% endfor %}",
        "{% for x in [[1, [2]], 3] recursive %}{% if x is iterable %}{{ loop(x) }}{% else %}{{ x }}{% endif %}{% endfor %}",
        "{{ rows | sort(attribute='k,v', reverse=true) | map(attribute='v') | join(*['-']) }}",
        "{{ dict(*[rows[0]], z=rows[1].v) }} {{ '%s-%d' | format('a', 2) }} {{ '%(k)s' | format(rows[0]) }}",
        "{{ 1 < rows[1].v < 3 }} {{ 3 < rows[1].v < 4 }} {{ rows[0] is eq(rows[0]) }} {{ 1 not in rows }}",
        "{% set n = namespace(a=[], b=0) %}{% set n.a, n.b = [1], 2 %}{{ n }} {{ {'n': n} }}",
        "{% set n = namespace(l=[]) %}{% for i in range(2000) %}{% set n.l = n.l + [{'i': i}] %}{% endfor %}{{ n.l | length }}",
        "{{ range(100000) | length }} {{ [[1], [2]] | sum(start=[]) }} {{ (1 if false) | default('d') }}",
        "{% filter trim | upper %} a {% endfilter %}{% set b | trim %} b {% endset %}{{ b }}",
    ] {
        let root = || minijinja::value::Serde(&data);
        let expected = minijinja::Environment::new().render_str(text, root()).unwrap();
        assert_eq!(render_jinja(text, root()).unwrap(), expected, "{text}");
    }
    assert_eq!(rendered("${{ (vars | chain({'a': 1})).region }}").unwrap(), "eu");
}

#[test]
fn checks_leave_a_template_all_its_steps() {
    for (body, steps) in [("set n.a = i", 5), ("set a = i != 1 != 2", 8), ("set a = i | abs", 5)] {
        let rounds = FUEL / steps - 10;
        let text = format!(
            "${{% set n = namespace() %}}${{% for i in range({rounds}) %}}${{% {body} %}}${{% endfor %}}"
        );
        assert_eq!(rendered(&text).as_deref(), Ok(""), "{body}");
    }
}

#[test]
fn any_mix_of_wrappers_stays_within_the_stack() {
    on_small_stack(|| {
        let wrappers = prop::collection::vec(prop::sample::select(&WRAPPERS[..]), 1..4);
        let cases = (wrappers, 1..9_000_usize, prop::sample::select(&READERS[..]));
        let config = Config { cases: 64, failure_persistence: None, ..Config::default() };
        let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let checked =
            TestRunner::new_with_rng(config, random).run(&cases, |(all, rounds, reader)| {
                let wrap =
                    |inner: String, wrapper: &&str| wrapper.replace('X', &format!("({inner})"));
                let text = looped(&all.iter().fold("X".to_owned(), wrap), rounds, reader);
                prop_assert!(references(&text).is_ok());
                prop_assert!(
                    !rendered(&text).unwrap_or_else(|reason| reason).contains("engine failed")
                );
                Ok(())
            });
        checked.unwrap();
    });
}
