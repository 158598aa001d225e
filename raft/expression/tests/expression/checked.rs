//! The types decide the operation before any value is known.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use quorate_expression::{
    CHECKED_DEPTH_MAX, Context, FILTERS, RunFacts, Type, Types, Zone, check_types,
    evaluate_condition, render,
};
use serde_json::{Value, json};

/// `vars` holds text, `params` declared values, and `tasks` states.
#[derive(Debug)]
struct Declared;

impl Types for Declared {
    fn entry(&self, root: &str, key: Option<&str>) -> Type {
        match (root, key.and_then(|key| key.chars().next())) {
            ("params", Some('n')) => Type::Number,
            ("params", Some('b')) => Type::Bool,
            ("params", Some('s')) => Type::Text,
            ("params", Some('l')) => Type::list(Type::Json),
            ("params", _) => Type::Json,
            ("tasks", _) => Type::map([("state", Type::State)], Type::Json),
            _ => Type::Outside,
        }
    }
}

fn context(vars: &Value, params: &Value) -> Context {
    let mut context = Context::default().with_types(Arc::new(Declared));
    let (id, trigger, zone) = (String::new(), String::new(), Zone::default());
    let time = 1_772_345_220_000;
    context.set_run(&RunFacts { id, trigger, logical_time_ms: time, data_since_ms: time, zone });
    context.set("vars", vars);
    context.set("params", params);
    context.set("tasks", &json!({"slow": {"state": "timed_out"}, "bad": {"state": "failed"}}));
    context
}

fn sample() -> Context {
    let vars = json!({
        "rows": "1200", "limit": "500", "zero": "0", "no": "false", "word": "n/a", "typed": 7,
        "files": "[\"a\", \"b\"]", "stats": "{\"errors\": 3}", "csv": "9,10", "empty": "",
        "seen": "2026-03-01T07:00:00+02:00",
    });
    let params = json!({
        "n": 3, "b": true, "s": "0", "list": [10, 9], "count": 990, "total": 1200, "null": null,
        "avg": "9.333333333333333333", "more": "10.33333333333333333",
        "rows": [{"n": 2, "id": "x"}, {"n": 10, "id": "y"}],
    });
    context(&vars, &params)
}

fn template(expression: &str) -> String {
    if expression.contains("${") {
        expression.to_owned()
    } else {
        format!("${{{{ {expression} }}}}")
    }
}

#[test]
fn accepted_expressions_give_the_result_of_their_types() {
    for (expression, expected) in [
        ("vars.rows > 990", "true"),
        ("vars.rows | int > vars.limit", "true"),
        ("vars.rows | string > vars.limit | string", "false"),
        ("vars.rows + 1", "1201"),
        ("vars.rows ~ vars.limit", "1200500"),
        ("vars.typed == '7' and vars.typed | from_json == 7", "true"),
        ("vars.zero == 0 and vars.zero != '00' and vars.word != 0", "true"),
        ("vars.no == false and not vars.no | bool", "true"),
        ("vars.gone | default(0) + vars.rows | default(0)", "1200"),
        ("vars.word | default(0)", "n/a"),
        ("vars.zero | default('none', true)", "0"),
        ("vars.empty | default(5, true) + 1", "6"),
        ("'a' if vars.no | default(true) else 'b'", "b"),
        ("vars.rows in [1, 1200] and 'a' in vars.files | from_json", "true"),
        ("(vars.stats | from_json).errors | default(0) > 0", "true"),
        ("vars.csv | split(',') | max(type='number')", "10"),
        ("vars.csv | split(',') | map('int') | sort | join('-')", "9-10"),
        ("vars.csv | split(',') | sum", "19"),
        ("[vars.rows, 990] | max", "1200"),
        ("'%05d' | format(vars.limit)", "00500"),
        ("ds[:4] + ds[5:7]", "202603"),
        ("ds | add_days(vars.zero) == ds", "true"),
        ("vars.seen < run.logical_time and vars.seen > '2026-02-28'", "true"),
        ("'yes' if params.s else 'no'", "yes"),
        ("'-' * params.n", "---"),
        ("params.list[vars.zero]", "10"),
        ("params.total > params.count and params.more > params.avg", "true"),
        ("params.total > vars.limit", "true"),
        ("params.null > 0", "false"),
        ("params.rows | selectattr('n', 'gt', 5) | map(attribute='id') | first", "y"),
        ("(params.rows | groupby('id') | first).grouper", "x"),
        ("1 < params.n < vars.limit", "true"),
        ("tasks.slow.state == 'failed' and tasks.slow.state in ['failed']", "true"),
        ("tasks.bad.state == 'timed_out' or tasks.slow.state | string == 'failed'", "false"),
        ("${% set n = vars.rows | int %}${% if n > vars.limit %}big${% endif %}", "big"),
        ("${% for it in vars.files | from_json %}${{ loop.index }}${{ it }}${% endfor %}", "1a2b"),
        ("${% filter upper %}${{ vars.word }}${% endfilter %}", "N/A"),
    ] {
        let template = template(expression);
        assert_eq!(check_types(&template, false, &Declared).err(), None, "{expression}");
        assert_eq!(render(&template, &sample()).as_deref(), Ok(expected), "{expression}");
    }
}

#[test]
fn text_that_is_no_number_takes_a_default_of_none() {
    for (name, expected) in [("word", "none"), ("rows", "number")] {
        let text = template(&format!("'none' if vars.{name} | float(none) is none else 'number'"));
        assert_eq!(render(&text, &sample()).as_deref(), Ok(expected));
    }
}

#[test]
fn other_uses_of_text_are_refused_with_the_filter() {
    for (expression, operand, fix) in [
        ("vars.rows > vars.limit", "vars.rows", "| int"),
        ("vars.rows > '990'", "vars.rows", "| int"),
        ("vars.rows + vars.limit", "vars.rows", "~"),
        ("vars.rows - vars.limit", "vars.rows", "| float"),
        ("vars.no ~ '!' if vars.no else 'no'", "vars.no", "| bool"),
        ("'!' ~ vars.no if vars.no else 'no'", "vars.no", "| bool"),
        ("not vars.no | trim", "vars.no | trim", "| bool"),
        ("vars.word or 'x'", "vars.word", "| default"),
        ("vars.stats.errors | default(0)", "vars.stats", "| from_json"),
        ("vars.files[0]", "vars.files", "| from_json"),
        ("vars.files | length", "vars.files", "| from_json"),
        ("'a' in vars.files", "vars.files", "| string"),
        ("[vars.rows, vars.limit] | max", "[vars.rows, vars.limit]", "type=\"number\""),
        ("5 in '15,25'", "5", "| split"),
        ("params.s * 2", "params.s", "| int"),
        ("params.b == 'true'", "params.b", "without quotes"),
        ("ds > 2026-03-01", "ds", "in quotes"),
        ("ds + 1", "ds", "add_days"),
        ("vars.word.upper()", "vars.word.upper", "filter"),
        ("${% for it in vars.files %}${% endfor %}", "vars.files", "| from_json"),
    ] {
        let error = check_types(&template(expression), false, &Declared).expect_err(expression);
        assert_eq!(error.operand, operand, "{expression}");
        assert!(error.help.contains(fix), "{expression}: {error}");
        assert!(render(&template(expression), &sample()).is_err(), "{expression}");
    }
}

#[test]
fn results_that_json_can_only_spell_keep_their_meaning() {
    let vars = json!({"day": "2026-03-01T00:00:00Z"});
    let results = json!({
        "at": "2026-03-01T01:00:00+01:00", "day": "2026-03-01", "zero": "0.00000000000000000000",
        "ann": "ann", "one": "1", "person": "bob",
    });
    for (condition, expected) in [
        (
            "params.at == params.day and params.at in [params.day] and not params.at != vars.day",
            true,
        ),
        ("vars.day == '2026-03-01'", true),
        ("params.at | string == params.day | string", false),
        ("not params.zero", true),
        ("not params.one or not params.ann", false),
        ("params.ann < params.person", true),
    ] {
        let found = evaluate_condition(condition, &context(&vars, &results));
        assert_eq!(found, Ok(expected), "{condition}");
    }
    assert!(evaluate_condition("params.ann < params.one", &context(&vars, &results)).is_err());
}

#[test]
fn a_condition_is_a_boolean() {
    for condition in ["vars.no", "params.n", "params.s", "params.list"] {
        assert!(check_types(condition, true, &Declared).is_err(), "{condition}");
    }
    assert_eq!(evaluate_condition("vars.no | default(true)", &sample()), Ok(false));
    assert_eq!(evaluate_condition("params.n and params.s", &sample()), Ok(true));
}

#[test]
fn a_malformed_value_is_named() {
    let error = render("${{ vars.word > 5 }}", &sample()).unwrap_err().to_string();
    assert_eq!(error, "`vars.word > 5`: \"n/a\" is not a number");
}

#[test]
fn every_filter_has_a_signature() {
    for filter in FILTERS {
        let found = check_types(&template(&format!("params.any | {filter}")), false, &Declared);
        assert!(!found.is_err_and(|it| it.reason.contains("unknown")), "{filter}");
    }
}

#[test]
fn depth_and_size_are_bounded() {
    let chain = |length| template(&vec!["params.n"; length].join(" + "));
    assert_eq!(render(&chain(CHECKED_DEPTH_MAX - 2), &sample()).as_deref(), Ok("594"));
    assert!(render(&chain(900), &sample()).unwrap_err().to_string().contains("levels deep"));
    let doubling = "${% set x = {'a': x, 'b': x} %}".repeat(200);
    assert!(check_types(&format!("${{% set x = 1 %}}{doubling}"), false, &Declared).is_ok());
    assert!(render("${{ ['x'] * 100000000 ~ '' }}", &sample()).is_err());
}

/// Each form with the spellings that must agree. `T` is text that spells a number, and `F` text that
/// spells a boolean. `N`, `B` and `L` are a number, a boolean and a list.
const NUMBERS: &str = "T | int; T | float; T + N; N + T; T * N = N * T; T - N; -N; T | abs; \
    T | default(0); N if B else T; [T, N] | max = [N, T] | max; [T, T] | min(type='number'); \
    L | sum; L | length = L | count; N + N; T; T | trim; T | round; [N, T] | sum";
const BOOLEANS: &str = "T > N = N < T = T is gt(N); T <= N = N >= T; T == N = N == T = T in [N]; \
    T != N = not T == N; F | bool = F == true; not B = B == false; B and B; B or B; T > T; \
    F; N in L; T in L; N; T | int > T; F | default(false); B if B else B; T is number";
const LISTS: &str = "[N, N]; L + L; L | sort; L | reverse | list; L | select('gt', N) | list; \
    L | reject | list; L | map('abs') | list; L[:1] + [T | int]; params.list; [T, T]";

/// Returns a form in two of its spellings. A letter stands for the same operand in each.
fn spelled(rng: &mut TestRng, letter: char, depth: u32) -> [String; 2] {
    let mut pick = |all: &[&str]| all[rng.next_u32() as usize % all.len()].to_owned();
    let forms = match (letter, depth) {
        ('T', _) => "vars.a; vars.b; vars.c",
        ('F', _) => "vars.f; vars.g",
        ('N', 0) => "params.n; 10; 0",
        ('B', 0) => "params.b; true",
        ('L', 0) => "[9, 10]; params.list",
        ('N', _) => NUMBERS,
        ('B', _) => BOOLEANS,
        _ => LISTS,
    };
    let form = pick(&forms.split("; ").collect::<Vec<_>>());
    let spellings: Vec<&str> = form.split(" = ").collect();
    let mut pair = [pick(&spellings), pick(&spellings)];
    for letter in "TFNBL".chars().filter(|letter| form.contains(*letter)) {
        let operands = spelled(rng, letter, depth.saturating_sub(1));
        for (text, operand) in pair.iter_mut().zip(operands) {
            *text = text.replace(letter, &format!("({operand})"));
        }
    }
    pair
}

#[test]
fn equivalent_spellings_agree_and_no_value_makes_an_accepted_one_fail() {
    let mut rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]);
    let contexts =
        [("990", "1200", "0", "true"), ("1200", "990", "-3", "False"), ("9", "10", "9", "false")]
            .map(|(a, b, c, f)| {
                let vars = json!({"a": a, "b": b, "c": c, "f": f, "g": "true"});
                context(&vars, &json!({"n": 9, "b": false, "list": [1200, 0]}))
            });
    let (mut accepted, mut refused) = (0, 0);
    for round in 0..2_400 {
        let pair = spelled(&mut rng, ['N', 'B', 'L'][round % 3], 2).map(|it| template(&it));
        let checked = pair.each_ref().map(|it| check_types(it, false, &Declared).is_ok());
        if checked != [true; 2] {
            refused += 1;
            continue;
        }
        accepted += 1;
        for context in &contexts {
            let [one, other] = pair.each_ref().map(|it| render(it, context));
            assert!(one.is_ok(), "{}: {one:?}", pair[0]);
            assert_eq!(one, other, "{pair:?}");
        }
    }
    assert!(accepted > 800 && refused > 100, "{accepted} accepted, {refused} refused");
}
