//! Values keep their spelling, keys accept quoted numbers, and merge keys are expanded.

use quorate_expression::Context;
use quorate_model::workflow::{Action, Definition, ParamKind};
use quorate_spec::{self as spec, Code, Parsed};
use serde_json::{Value, json};

#[track_caller]
fn parse(text: &str) -> Parsed {
    spec::parse(text, Some("w"))
        .unwrap_or_else(|found| panic!("{}", spec::render_text(&found, "w", text)))
}

/// A workflow with the parameter `x`, which one template uses.
fn using(declaration: &str, template: &str) -> Parsed {
    parse(&format!("params:\n  x: {declaration}\nenv:\n  A: {}\nrun: ls", json!(template)))
}

fn resolve(definition: &Definition, given: &Value) -> Result<Value, String> {
    let params = spec::resolve_params(definition, given.as_object().unwrap(), Context::default());
    params.map(|params| params.value()["x"].clone()).map_err(spec::one_line)
}

fn default(parsed: &Parsed) -> Value {
    resolve(&parsed.definition, &json!({})).unwrap()
}

/// The value that a run receives for `-p x=TEXT`.
fn given(parsed: &Parsed, text: &str) -> Result<Value, String> {
    let value = spec::coerce(&parsed.definition, "x", text).map_err(|found| found.message)?;
    resolve(&parsed.definition, &json!({"x": value}))
}

const SPELLINGS: [&str; 9] =
    ["01234", "00", "3.10", "1e3", "+4930123", "0x1F", "0o17", ".5", "123456789012345678901234"];

#[test]
fn printed_numbers_keep_their_spelling() {
    for text in SPELLINGS {
        for declaration in [text.to_owned(), format!("{{default: {text}}}")] {
            let parsed = using(&declaration, "${{ params.x }}");
            assert_eq!((default(&parsed), &parsed.warnings), (json!(text), &Vec::new()));
        }
        assert_eq!(given(&using("1.5", "${{ params.x }}"), text), Ok(json!(text)));
        let vars = parse(&format!("vars: {{x: {text}}}\nenv: {{A: '${{{{ vars.x }}}}'}}\nrun: ls"));
        assert_eq!(vars.definition.vars["x"].value(), json!(text));
    }
}

#[test]
fn ordinary_numbers_stay_numbers() {
    for text in ["0", "5", "-5", "1.5", "2.0", "0.00001", "18446744073709551615"] {
        let number: Value = text.parse().unwrap();
        let parsed = using(text, "${{ params.x }}");
        assert_eq!((default(&parsed), &parsed.warnings), (number.clone(), &Vec::new()));
        assert_eq!(given(&using("1.5", "${{ params.x }}"), text), Ok(number));
    }
}

#[test]
fn text_operations_keep_the_spelling() {
    for template in [
        "${{- params['x'] | shell_quote -}}",
        "${{ 'v-' ~ params.x }} ${{ 1 + 1 }}",
        "${{ params.x }} ${{ params.x | float * 2 }}",
        "${{ params.x if params.x > 1 else 'none' }}",
        "${% if params.x | string == '3.10' or params.x | string in ['3.9'] %}a${% endif %}",
    ] {
        let parsed = using("3.10", template);
        assert_eq!(
            (default(&parsed), &parsed.warnings),
            (json!("3.10"), &Vec::new()),
            "{template}"
        );
    }
}

#[test]
fn computed_numbers_stay_numbers() {
    for template in [
        "${{ params.x * 100 }}",
        "${{ params.x }} ${{ -params['x'] }}",
        "${{ params.x | round }}",
        "${{ '%.2f' | format(params.x) }}",
        "${{ params.x < vars.limit }}",
        "${{ params.x in [0.1, 0.2] }}",
        "${{ 'a' if params.x else 'b' }}",
        "${% set y = params.x %}${{ y * 2 }}",
    ] {
        let parsed = using("0.10", template);
        assert_eq!(default(&parsed), json!(0.1), "{template}");
        assert_eq!(given(&parsed, "0.50"), Ok(json!(0.5)), "{template}");
        assert_eq!(parsed.warnings, [], "{template}");
    }
    let condition = "params: {x: 0.10}\ntasks: [{id: a, if: params.x * 2 > 1, run: ls}]";
    assert_eq!(default(&parse(condition)), json!(0.1));
}

#[test]
fn a_declared_type_decides() {
    let int = using("{type: int, default: 007}", "${{ params.x }}");
    assert_eq!((default(&int), &int.warnings), (json!(7), &Vec::new()));
    assert_eq!(given(&int, "09"), Ok(json!(9)));
    assert_eq!(resolve(&int.definition, &json!({"x": "09"})), Ok(json!(9)));
    assert!(given(&int, "123456789012345678901234").is_err());
    let float = using("{type: float, default: 1.50}", "${{ params.x }}");
    assert_eq!((default(&float), given(&float, "3.10")), (json!(1.5), Ok(json!(3.1))));
}

#[test]
fn a_kept_spelling_is_still_checked_as_a_number() {
    let month = using("{default: 01, min: 1, max: 12}", "${{ params.x }}");
    assert_eq!(month.definition.params["x"].kind, ParamKind::Int);
    assert_eq!(given(&month, "09"), Ok(json!("09")));
    assert_eq!(resolve(&month.definition, &json!({"x": 9})), Ok(json!(9)));
    assert_eq!(given(&month, "013").unwrap_err(), "parameter `x` must be 12 or less");
    assert!(given(&month, "may").is_err() && given(&month, "1.50").is_err());
    let python = using("{default: 3.9, enum: [3.9, 3.10]}", "${{ params.x }}");
    assert_eq!(given(&python, "3.10"), Ok(json!("3.10")));
    assert_eq!(given(&python, "3.8").unwrap_err(), "parameter `x` must be one of 3.9, 3.10");
}

#[test]
fn items_follow_the_use_of_the_item() {
    let each = |items: &str, template: &str| {
        parse(&format!(
            "params: {{x: [3.9, 3.10]}}\ntasks:\n  - {{id: other, for_each: [1], run: ls, env: \
             {{A: '${{{{ item * 2 }}}}'}}}}\n  - {{id: a, for_each: {items}, run: ls, env: {{A: \
             '${{{{ {template} }}}}'}}}}"
        ))
    };
    let items = |list, template| {
        each(list, template).definition.tasks[1].for_each.as_ref().unwrap().items.value()
    };
    assert_eq!(items("[3.9, 3.10, 007]", "item"), json!([3.9, "3.10", "007"]));
    assert_eq!(items("{items: [{v: 3.10}], as: it}", "it.v"), json!([{"v": "3.10"}]));
    assert_eq!(items("[0.10]", "item * 2"), json!([0.1]));
    let printed = each("'${{ params.x }}'", "item");
    assert_eq!(default(&printed), json!([3.9, "3.10"]));
    assert_eq!(given(&printed, "[3.20, 4]"), Ok(json!(["3.20", 4])));
    assert_eq!(default(&each("'${{ params.x }}'", "item + 1")), json!([3.9, 3.1]));
}

#[test]
fn decimals_that_are_passed_on_as_json_stay_numbers() {
    let list = using("[1.50, 007]", "${{ params.x }}");
    assert_eq!((default(&list), list.warnings.len()), (json!([1.5, "007"]), 0));
    let long = "123456789012345678901234";
    assert_eq!(given(&list, &format!("[2.50, {long}]")), Ok(json!([2.5, long])));
    let http = parse(
        "params: {x: 1.50}\ntasks: [{id: a, http: {method: POST, url: 'https://example.com', \
         redirects: 0, json: {zip: 01234, price: 2.50, x: '${{ params.x }}'}}}]",
    );
    assert_eq!((default(&http), http.warnings.len()), (json!(1.5), 0));
    let stored = serde_json::to_string(&http.definition.tasks[0]).unwrap().replace('\\', "");
    assert!(stored.contains(r#""zip":"01234""#) && stored.contains(r#""price":2.5,"#), "{stored}");
}

#[test]
fn schedules_triggers_and_calls_pass_values_as_written() {
    let Parsed { definition, warnings, .. } = parse(
        "params: {x: 1, v: {type: string, default: a}, r: {type: float, default: 1}}\n\
         schedule: {cron: '0 0 * * *', params: {x: 09, v: 3.10, r: 0.50}}\n\
         triggers: {workflow: other, params: {x: 09, v: 3.10, r: 0.50}}\n\
         tasks: [{id: a, workflow: {name: child, params: {v: 3.10, x: '${{ params.x }}'}}}]",
    );
    assert_eq!(warnings, []);
    let expected = json!({"x": "09", "v": "3.10", "r": 0.5});
    assert_eq!(definition.schedules[0].params.value(), expected);
    assert_eq!(definition.triggers[0].params.value(), expected);
    let Action::Workflow(call) = &definition.tasks[0].action else { panic!("not a call") };
    assert_eq!(call.params.value()["v"], "3.10");
}

#[test]
fn a_tag_makes_a_number() {
    let parsed = using("!!float 1.10", "${{ params.x }}");
    assert_eq!((default(&parsed), &parsed.warnings), (json!(1.1), &Vec::new()));
}

#[test]
fn json_text_keeps_the_spelling() {
    let text = spec::json_text_of("a: 1\nb: [3.10, 007, {c: no, d: ~}]", "b");
    assert_eq!(text.unwrap(), r#"[3.10,"007",{"c":"no","d":null}]"#);
}

#[track_caller]
fn assert_same(one: &str, other: &str) {
    let meaning = |text| Definition { source: String::new(), ..parse(text).definition };
    assert_eq!(meaning(one), meaning(other));
}

#[test]
fn keys_that_take_numbers_or_booleans_accept_quotes() {
    let quoted = "priority: '10'\nconcurrency: '2'\n\
        params: {n: {type: int, default: '5', min: '1'}, b: {type: bool, default: 'true'}}\n\
        tasks:\n  - {id: a, run: ls, retry: '2', disabled: 'true', timeout_sec: '30'}\n  \
        - {id: b, workflow: {name: c, version: '3'}, retry: {limit: '1', backoff: '1.5', jitter: '0.5'}}";
    assert_same(quoted, &quoted.replace('\'', ""));
    assert!(spec::parse("priority: 'ten'\nrun: ls", Some("w")).is_err());
}

#[test]
fn own_keys_win_over_merged_keys_and_earlier_mappings_over_later_ones() {
    assert_same(
        "tasks:\n  - &a {id: a, run: ls, env: &x {A: x, B: x}}\n  \
         - {id: b, <<: *a, env: &y {B: y, <<: {C: y, B: z}}}\n  \
         - {<<: *a, id: c, env: {<<: [*y, *x], A: own}}",
        "tasks:\n  - {id: a, run: ls, env: {A: x, B: x}}\n  \
         - {id: b, run: ls, env: {B: y, C: y}}\n  \
         - {id: c, run: ls, env: {A: own, B: y, C: y}}",
    );
    assert_eq!(default(&using("[{'<<': 1}]", "${{ params.x }}")), json!([{"<<": 1}]));
}

#[test]
fn invalid_merges_are_refused() {
    let code = |env: &str| spec::parse(&format!("run: ls\n{env}"), Some("w")).unwrap_err()[0].code;
    assert_eq!(code("env: {<<: shared}"), Code::Syntax);
    assert_eq!(code("env: {<<: [{A: a}, [b]]}"), Code::Syntax);
    assert_eq!(code("env: &e {<<: *e}"), Code::Syntax);
    assert_eq!(code("env: {<<: {A: a}, <<: {B: b}}"), Code::DuplicateKey);
    assert_eq!(code("env: {<<: {A: a, A: b}}"), Code::DuplicateKey);
    let levels = (1..40).map(|at| format!("k{at}: &k{at} {{<<: *k{0}, v{at}: *k{0}}}\n", at - 1));
    assert_eq!(code(&format!("k0: &k0 {{a: b}}\n{}", levels.collect::<String>())), Code::Limit);
}
