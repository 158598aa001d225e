use quorate_model::format::Since;
use quorate_model::workflow::Conventions;
use quorate_model::{Json, Name};

use super::*;

/// Builds what an earlier release stored for `source`. `stated` is the same workflow in today's
/// language, with the keys that keep its meaning.
fn older(source: &str, stated: &str) -> Definition {
    let stated = format!("share_timezone: false\nallow_empty_interval: true\n{stated}");
    let mut definition = compile(&stated);
    definition.conventions.0 = Conventions { checks_types: false, ..*definition.conventions };
    definition.tasks.iter_mut().for_each(|task| task.conduct.0.refuses_preemption = false);
    Definition { source: source.to_owned(), ..definition }
}

fn compile(source: &str) -> Definition {
    crate::parse(source, Some("w")).unwrap().definition
}

fn messages(stored: &Definition, source: &str) -> Vec<String> {
    let found = differences(stored, &compile(source), &Surroundings::default());
    found.into_iter().map(|it| it.message).collect()
}

const TWO_TASKS: &str = "tasks: [{id: a, run: x}, {id: b, needs: a, run: x}]";

#[test]
fn only_a_task_that_asks_stays_preemptible() {
    for (source, expected) in [
        (TWO_TASKS, [true, true]),
        ("tasks: [{id: a, run: x}, {id: b, run: x, preemptible: true}]", [true, false]),
        ("steps: {a: {run: x, preemptible: true}, b: {run: echo preemptible}}", [false, true]),
        ("defaults: {preemptible: true}\ntasks: [{id: a, run: x}, {id: b, run: x}]", [false; 2]),
    ] {
        let converted = convert(&older(source, TWO_TASKS)).unwrap();
        let refuses: Vec<_> =
            converted.tasks.iter().map(|it| it.conduct.refuses_preemption).collect();
        assert_eq!(refuses, expected, "{source}");
    }
}

#[test]
fn conversion_records_the_edition_and_keeps_the_source() {
    for (source, edition) in [("run: x", 1), ("edition: 1\nrun: x", 1), ("edition: 2\nrun: x", 2)] {
        let before = older(source, "run: x");
        let after = convert(&before).unwrap();
        assert!(before.is_older() && !after.is_older());
        assert_eq!((older_edition(&before), older_edition(&after)), (Some(edition), Some(edition)));
        assert_eq!(after.source, source);
    }
    assert_eq!(older_edition(&compile("run: x")), None);
}

#[test]
fn every_place_of_an_expression_is_converted_or_named() {
    let stated = r#"
params: {p: "${{ 'MARK' }}"}
env: {E: "${{ 'MARK' }}"}
environment: "${{ 'MARK' }}"
concurrency: {limit: 1, key: "${{ 'MARK' }}"}
outputs: {o: "${{ 'MARK' }}"}
triggers: [{name: t, workflow: up, when: "'MARK' == ''", params: {p: "${{ 'MARK' }}"}}]
tasks:
  - {id: a, run: "echo ${{ 'MARK' }}", when: "'MARK' == ''", for_each: ["${{ 'MARK' }}"]}
  - {id: b, http: {url: "http://h/${{ 'MARK' }}", expect: {condition: "response.text == 'MARK'"}}, outputs: {o: "${{ 'MARK' }}"}}
  - {id: c, switch: [{when: "'MARK' == ''", then: d}]}
  - {id: d, approval: {message: "${{ 'MARK' }}"}}
  - {id: e, workflow: {name: sub, params: {p: "${{ 'MARK' }}"}}, env: {F: "${{ 'MARK' }}"}}
  - {id: f, wait: {until: "${{ 'MARK' }}"}}
  - {id: g, wait: {file: "/${{ 'MARK' }}"}}
"#;
    let marked = serde_json::to_string(&older("run: x", stated)).unwrap();
    // Adding two texts from outside has no meaning today.
    let faulty = marked.replace("'MARK'", "(env.A + env.B)");
    let obstacles = convert(&serde_json::from_str(&faulty).unwrap()).unwrap_err();
    let places: Vec<_> = obstacles.iter().map(|it| it.place.as_str()).collect();
    assert_eq!(places.len(), marked.matches("MARK").count(), "{places:?}");
    assert!(places.contains(&"task a, when") && places.contains(&"task b, expect"), "{places:?}");
}

#[test]
fn older_environment_is_an_obstacle_for_its_users_only() {
    let env = [("N".to_owned(), "${{ env.A + env.B }}".to_owned())].into();
    let current = Setting::from(quorate_model::SettingValue::environment(env, None));
    let mut stored = current.clone();
    stored.checks_types = Since(false);
    let all = |it: &Setting| Settings::new([("e".parse::<Name>().unwrap(), it.clone())].into());
    let user = compile("environment: e\nrun: x");
    assert_eq!(obstacles(&user, &Pinned::default(), &all(&stored))[0].place, "environment e, N");
    assert_eq!(obstacles(&user, &Pinned::default(), &all(&current)), []);
    assert_eq!(obstacles(&compile("run: x"), &Pinned::default(), &all(&stored)), []);
}

#[test]
fn printed_keys_or_the_edition_settle_each_difference() {
    // The stored file, the same with the keys, and a part of the message.
    for (source, stated, expected) in [
        (
            "timezone: Asia/Tokyo\nrun: date",
            "timezone: Asia/Tokyo\nrun: date",
            "`share_timezone: false`",
        ),
        (
            "tasks: [{id: a, run: x}, {id: b, needs: a, trigger_rule: one_failed, run: x}]",
            "tasks: [{id: a, run: x}, {id: b, needs: a, trigger_rule: one_failed, run: x, handles_failure: true}]",
            "`handles_failure: true`",
        ),
        (
            "tasks: [{id: a, run: x}, {id: b, needs: a, when: always(), run: x}]",
            "teardown_timeout: 0s\ntasks: [{id: a, run: x}, {id: b, needs: a, when: always(), run: x}]",
            "`teardown_timeout: 0s`",
        ),
        (
            "tasks: [{id: a, http: {url: 'http://h', method: POST}}]",
            "tasks: [{id: a, http: {url: 'http://h', method: POST, timeout: 30s, max_wait: 5m, redirect_to_get: true}}]",
            "`redirect_to_get: true`",
        ),
        (
            "order: sequential\ntasks: [{id: a, run: x, when: 'false'}, {id: b, run: x}]",
            "order: sequential\ntasks: [{id: a, run: x, when: 'false'}, {id: b, run: x, needs: [a]}]",
            "`needs: [\"a\"]`",
        ),
        (
            "env: {S: '${{ data_interval_start }}'}\nrun: x",
            "env: {S: '${{ data_interval_start }}'}\nrun: x",
            "`allow_empty_interval: true`",
        ),
    ] {
        let before = older(&format!("edition: 2\n{source}"), stated);
        for stored in [convert(&before).unwrap(), before] {
            let found = messages(&stored, source);
            assert!(found.iter().any(|it| it.contains(expected)), "{source}: {found:?}");
            assert!(found.iter().all(|it| !it.contains("preemptible")), "{found:?}");
            let kept = format!("share_timezone: false\nallow_empty_interval: true\n{stated}");
            assert_eq!(messages(&stored, &kept), [""; 0], "{kept}");
            assert_eq!(messages(&stored, &format!("edition: 3\n{source}")), [""; 0], "{source}");
        }
    }
}

#[test]
fn file_that_keeps_its_meaning_has_no_difference() {
    let stored = convert(&older(TWO_TASKS, TWO_TASKS)).unwrap();
    assert_eq!(messages(&stored, TWO_TASKS), [""; 0]);
    // A new task has no stored meaning.
    let edited = "tasks: [{id: a, run: y}, {id: b, needs: a, run: x}, \
                  {id: c, needs: a, trigger_rule: one_failed, run: x}]";
    let edited = &format!("teardown_timeout: 0s\n{edited}");
    assert_eq!(messages(&stored, &TWO_TASKS.replace("id: b", "id: c")), [""; 0]);
    assert_eq!(messages(&stored, edited), [""; 0]);
    assert_eq!(messages(&compile(TWO_TASKS), "timezone: Asia/Tokyo\nrun: date"), [""; 0]);
}

#[test]
fn renamed_or_inserted_task_hides_no_difference() {
    let sequence =
        "order: sequential\ntasks: [{id: a, run: x, when: 'false'}, {id: b, run: xKEYS}]";
    let notice = "teardown_timeout: 0s\ntasks: [{id: a, run: x, timeout: 1s}, \
                  {id: b, needs: a, run: x, trigger_rule: one_failedKEYS}]";
    let state = "teardown_timeout: 0s\ntasks: [{id: a, run: x, timeout: 1s}, \
                 {id: b, needs: a, run: x, when: \"tasks.a.state == 'failed'\"}]";
    for (file, keys, (from, to), expected) in [
        (sequence, ", needs: a", ("id: b", "id: c"), "task c: it would follow"),
        (sequence, ", needs: a", ("id: a", "id: z"), r#"`needs: ["z"]`"#),
        (sequence, ", needs: a", ("{id: b", "{id: n, run: x}, {id: b"), r#"`needs: ["a"]`"#),
        (notice, ", handles_failure: true", ("id: b", "id: c"), "`handles_failure: true`"),
        (
            state,
            "",
            (
                "id: a, run: x, timeout: 1s}, {id: b, needs: a, run: x, when: \"tasks.a",
                "id: z, run: x, timeout: 1s}, {id: b, needs: z, run: x, when: \"tasks.z",
            ),
            "| string",
        ),
    ] {
        let source = file.replace("KEYS", "");
        let stored = convert(&older(&source, &file.replace("KEYS", keys))).unwrap();
        let found = messages(&stored, &source.replace(from, to));
        assert!(found.iter().any(|it| it.contains(expected)), "{to}: {found:?}");
    }
    let many = |prefix: &str| {
        let tasks: Vec<_> = (0..101).map(|at| format!("{{id: {prefix}{at}, run: x}}")).collect();
        format!("tasks: [{}]", tasks.join(", "))
    };
    assert!(messages(&older(&many("a"), &many("a")), &many("b"))[0].contains("too many"));
}

#[test]
fn zone_of_the_machine_or_of_a_starter_is_a_difference() {
    let stored = older("run: date", "run: date");
    for around in [
        Surroundings { has_local_zone: true, ..Surroundings::default() },
        Surroundings { has_starter_with_zone: true, ..Surroundings::default() },
    ] {
        assert_eq!(differences(&stored, &compile("run: date"), &around).len(), 1, "{around:?}");
    }
}

#[test]
fn state_that_would_cover_a_timeout_is_a_difference() {
    let source = "teardown_timeout: 0s\ntasks: [{id: a, run: x, timeout: 1s}, \
                  {id: b, needs: a, run: x, when: \"tasks.a.state == 'failed'\"}]";
    let stored = convert(&older(source, source)).unwrap();
    let found = messages(&stored, source);
    assert!(found[0].contains("| string"), "{found:?}");
    let kept = stored.tasks[1].when.as_deref().unwrap();
    assert_eq!(messages(&stored, &source.replace("tasks.a.state == 'failed'", kept)), [""; 0]);
}

#[test]
fn bound_number_of_edition_1_is_a_difference() {
    let file = |value: &str| {
        let sql = serde_json::json!({"connection": "sqlite:/a", "query": "select :v", "params": {"v": value}});
        format!("params: {{n: 1, s: a}}\ntasks: [{{id: a, sql: {}}}]", Json::new(&sql).as_str())
    };
    let source = file("${{ params.n }}");
    let stored = Definition { keeps_types: Since(false), ..older(&source, &source) };
    assert_eq!(messages(&stored, &source).len(), 1);
    assert_eq!(messages(&stored, &file("${{ params.n }}${{ '' }}")), [""; 0]);
    assert_eq!(messages(&stored, &file("${{ params.s }}")), [""; 0]);
}

#[test]
fn sql_that_only_the_database_can_judge_is_a_difference() {
    for (connection, query, expected) in [
        ("sqlite:/a", r#"select 1 from t where s = "ok""#, 1),
        ("DB", r#"select 1 from t where s = "ok""#, 1),
        ("sqlite:/a", "select `order` from t where s = 'ok'", 0),
        ("postgres://h/a", r#"select "order" from t"#, 0),
        ("postgres://h/a", "select 1 from identifier(:t)", 1),
        ("postgres://h/a", "select 1 from identifier((:t))", 0),
    ] {
        let mut sql = serde_json::json!({"connection": connection, "query": query});
        if query.contains(":t") {
            sql["params"] = serde_json::json!({"t": "a"});
        }
        let source = format!("env: {{DB: 'sqlite:/a'}}\ntasks: [{{id: a, sql: {sql}}}]");
        assert_eq!(messages(&older(&source, &source), &source).len(), expected, "{query}");
    }
}
