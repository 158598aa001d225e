//! Limits of workflow files: a value at the limit is accepted, and one above it is rejected. No
//! input crashes the parser.

use std::fmt::Write;
use std::time::Duration;

use quorate_model::workflow::TERMS_MAX;
use quorate_model::workflow::validate::{
    EDGES_MAX, ENV_BYTES_MAX, RETRIES_MAX, TASKS_MAX, TRIGGERS_MAX,
};
use quorate_spec::{self as spec, Code, DEPTH_MAX, DOCUMENT_BYTES_MAX, Diagnostic, NODES_MAX};
use quorate_test_support::size::short_or_full;

fn refused(text: &str) -> Vec<Diagnostic> {
    spec::parse(text, Some("limits")).map(|parsed| parsed.warnings).unwrap_err()
}

fn only(text: &str) -> Diagnostic {
    let mut found = refused(text);
    assert_eq!(found.len(), 1, "{}", spec::render_text(&found, "limits", ""));
    found.remove(0)
}

#[track_caller]
fn accepted(text: &str) {
    if let Err(found) = spec::parse(text, Some("limits")) {
        panic!("{}", spec::render_text(&found, "limits", ""));
    }
}

/// Builds a chain of typical tasks.
fn chain(tasks: usize) -> String {
    let mut text = "params: {day: monday}\ntasks:\n  - {id: t0, run: echo hi}\n".to_owned();
    for task in 1..tasks {
        let before = task - 1;
        writeln!(text, "  - id: t{task}").unwrap();
        writeln!(text, "    needs: [t{before}]").unwrap();
        writeln!(
            text,
            "    env: {{N: '${{{{ tasks.t{before}.outputs.n }}}}', D: '${{{{ params.day }}}}'}}"
        )
        .unwrap();
        writeln!(text, "    run: |\n      echo \"n=$((N + 1))\" >> \"$QUORATE_OUTPUT\"").unwrap();
    }
    text
}

#[test]
fn tasks() {
    accepted(&chain(TASKS_MAX));
    let found = only(&chain(TASKS_MAX + 1));
    assert_eq!(found.code, Code::Limit);
    assert_eq!(found.message, "too many tasks (10001); the limit is 10000, so split the workflow");
    assert_eq!(found.pointer, "/tasks");
}

#[test]
fn edges() {
    // 100 sources, and 500 tasks that need them all.
    let file = |more: &str| {
        let mut text = "tasks:\n".to_owned();
        for source in 0..100 {
            writeln!(text, "- {{id: s{source}, run: 'true'}}").unwrap();
        }
        let all = (0..100).map(|source| format!("s{source}")).collect::<Vec<_>>().join(",");
        for task in 0..EDGES_MAX / 100 {
            writeln!(text, "- {{id: t{task}, needs: [{all}], run: 'true'}}").unwrap();
        }
        text + more
    };
    accepted(&file(""));
    let found = only(&file("- {id: last, needs: s0, run: 'true'}\n"));
    assert_eq!(found.code, Code::Limit);
}

#[test]
fn environment() {
    let file = |own: usize| {
        let (shared, own) = ("x".repeat(ENV_BYTES_MAX / 2 - 1), "x".repeat(own - 1));
        format!("env: {{A: {shared}}}\ntasks: [{{id: a, run: 'true', env: {{B: {own}}}}}]\n")
    };
    accepted(&file(ENV_BYTES_MAX / 2));
    assert_eq!(only(&file(ENV_BYTES_MAX / 2 + 1)).code, Code::Limit);
    let alone = |bytes: usize| format!("env: {{A: {}}}\nrun: 'true'\n", "x".repeat(bytes - 1));
    accepted(&alone(ENV_BYTES_MAX));
    assert_eq!(only(&alone(ENV_BYTES_MAX + 1)).code, Code::Limit);
}

#[test]
fn retries() {
    accepted(&format!("run: 'true'\nretry: {RETRIES_MAX}\n"));
    assert_eq!(only(&format!("run: 'true'\nretry: {}\n", RETRIES_MAX + 1)).code, Code::BadValue);
}

#[test]
fn labels_params_outputs_and_artifacts() {
    let of = |key: &str, count: usize| format!("run: 'true'\n{key}: {}\n", map(count));
    for (key, max) in [("labels", 16), ("runs_on", 16), ("params", 256), ("outputs", 256)] {
        accepted(&of(key, max));
        assert_eq!(only(&of(key, max + 1)).code, Code::Limit, "{key}");
    }
    let artifacts = |count: usize| {
        let paths = (0..count).map(|at| format!("f{at}")).collect::<Vec<_>>().join(", ");
        format!("run: 'true'\nartifacts: [{paths}]\n")
    };
    accepted(&artifacts(100));
    assert_eq!(only(&artifacts(101)).code, Code::Limit);
    let label = |bytes: usize| format!("run: 'true'\nlabels: {{a: {}}}\n", "x".repeat(bytes));
    accepted(&label(256));
    assert_eq!(only(&label(257)).code, Code::Limit);
}

#[test]
fn scripts_shells_paths_and_factors() {
    let script = |bytes: usize| format!("run: {}\n", "x".repeat(bytes));
    accepted(&script(1024 * 1024));
    assert_eq!(only(&script(1024 * 1024 + 1)).code, Code::Limit);
    let shell = |bytes: usize| format!("run: 'true'\nshell: [{}]\n", "x".repeat(bytes));
    accepted(&shell(1024));
    assert_eq!(only(&shell(1025)).code, Code::Limit);
    let path = |bytes: usize| format!("run: 'true'\nartifacts: {}\n", "x".repeat(bytes));
    accepted(&path(512));
    assert_eq!(only(&path(513)).code, Code::BadValue);
    let backoff = |factor| format!("run: 'true'\nretry: {{limit: 1, backoff: {factor}}}\n");
    accepted(&backoff(100));
    assert_eq!(only(&backoff(101)).code, Code::BadValue);
    let timeout = |days| format!("run: 'true'\ntimeout: {days}d\n");
    accepted(&timeout(3_652));
    assert_eq!(only(&timeout(3_653)).code, Code::BadDuration);
}

#[test]
fn wait_conditions_and_triggers() {
    let waits = |count: usize| {
        let terms = vec!["1s"; count].join(", ");
        format!("tasks: [{{id: a, wait: {{any: [{terms}]}}}}]\n")
    };
    accepted(&waits(TERMS_MAX));
    assert_eq!(only(&waits(TERMS_MAX + 1)).code, Code::Limit);
    let triggers = |count: usize| {
        let each = (0..count).map(|at| format!("{{name: t{at}, workflow: w{at}}}"));
        format!("run: 'true'\ntriggers: [{}]\n", each.collect::<Vec<_>>().join(", "))
    };
    accepted(&triggers(TRIGGERS_MAX));
    assert_eq!(only(&triggers(TRIGGERS_MAX + 1)).code, Code::Limit);
    let path =
        |bytes: usize| format!("run: 'true'\ntriggers: {{file: /{}}}\n", "x".repeat(bytes - 1));
    accepted(&path(512));
    assert_eq!(only(&path(513)).code, Code::Limit);
}

/// Builds a workflow with one task that has these keys.
fn task(keys: &str) -> String {
    format!("tasks:\n  - id: a\n    {keys}\n")
}

/// Builds a list of `count` items from their indices.
fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    format!("[{}]", (0..count).map(item).collect::<Vec<_>>().join(", "))
}

/// Builds a mapping with `count` entries.
fn map(count: usize) -> String {
    let entries = (0..count).map(|at| format!("k{at}: v")).collect::<Vec<_>>().join(", ");
    format!("{{{entries}}}")
}

/// Returns a distinct timestamp for each index.
fn instant(at: usize) -> String {
    let (day, hour, minute) = (1 + at / 1_440, at / 60 % 24, at % 60);
    format!("2030-01-{day:02}T{hour:02}:{minute:02}")
}

/// Builds a workflow file of a given size.
type File = fn(usize) -> String;

#[track_caller]
fn assert_limits(limits: &[(&str, usize, File)]) {
    for (what, max, file) in limits {
        accepted(&file(*max));
        assert_eq!(refused(&file(max + 1)).len(), 1, "{what}");
    }
}

#[test]
fn alerts_http_outputs_and_sensors() {
    assert_limits(&[
        ("alerts", 32, |n| {
            format!("run: a\nalerts: {}\n", list(n, |at| format!("{{when: failure, to: c{at}}}")))
        }),
        ("outputs of a request", 256, |n| {
            task(&format!("http: {{url: 'http://a'}}\n    outputs: {}", map(n)))
        }),
        ("looks", 20, |n| {
            task(&format!("wait: {{any: {}}}", list(n, |at| format!("{{file: /f{at}}}"))))
        }),
        ("days looked back", 62, |n| {
            task(&format!("wait: {{workflow: a, logical_time: last_{n}_days}}"))
        }),
        ("hours looked back", 168, |n| {
            task(&format!("wait: {{workflow: a, logical_time: last_{n}_hours}}"))
        }),
    ]);
}

#[test]
fn values_are_accepted_at_the_limit_and_rejected_above_it() {
    let limits: [(&str, usize, File); 22] = [
        ("vars", 256, |n| format!("run: a\nvars: {}\n", map(n))),
        ("secrets", 256, |n| format!("run: a\nsecrets: {}\n", list(n, |at| format!("K{at}")))),
        ("arms", 256, |n| {
            task(&format!("switch: {}", list(n, |_| "{when: 'true', then: []}".into())))
        }),
        ("bytes of a condition", 16_384, |n| {
            task(&format!("run: a\n    when: 'true{}'", " ".repeat(n - 4)))
        }),
        ("approvers", 32, |n| {
            task(&format!("approval: {{message: a, approvers: {}}}", list(n, |_| "a".into())))
        }),
        ("bytes of a question", 4_096, |n| task(&format!("approval: {}", "x".repeat(n)))),
        ("items", 10_000, |n| task(&format!("run: a\n    for_each: {}", list(n, |_| "1".into())))),
        ("bytes of items", 262_144, |n| {
            task(&format!("run: a\n    for_each: [{}]", "x".repeat(n - 4)))
        }),
        ("statuses", 50, |n| {
            task(&format!(
                "http: {{url: 'http://a', expect: {{status: {}}}}}",
                list(n, |_| "200".into())
            ))
        }),
        ("redirects", 20, |n| task(&format!("http: {{url: 'http://a', redirects: {n}}}"))),
        ("bytes of statements", 262_144, |n| {
            task(&format!("sql: {{connection: A, query: {}}}", "x".repeat(n)))
        }),
        ("statements", 1_000, |n| {
            task(&format!("sql: {{connection: A, query: {}}}", "a;".repeat(n)))
        }),
        ("runs at once", 10_000, |n| format!("run: a\nconcurrency: {n}\n")),
        ("slots of a pool", 1_000_000, |n| format!("run: a\npool: {{name: a, slots: {n}}}\n")),
        ("priority", 1_000, |n| format!("run: a\npriority: {n}\n")),
        ("choices", 256, |n| {
            format!(
                "run: a\nparams: {{a: {{type: int, enum: {}}}}}\n",
                list(n, |at| at.to_string())
            )
        }),
        ("length", 262_144, |n| {
            format!("run: a\nparams: {{a: {{type: string, min_length: {n}}}}}\n")
        }),
        ("bytes of a pattern", 1_024, |n| {
            format!("run: a\nparams: {{a: {{type: string, pattern: {}}}}}\n", "x".repeat(n))
        }),
        ("schedules", 32, |n| {
            format!(
                "run: a\nschedule: {}\n",
                list(n, |at| format!("{{name: s{at}, cron: '@daily'}}"))
            )
        }),
        ("instants", 1_000, |n| format!("run: a\nschedule: {{at: {}}}\n", list(n, instant))),
        ("runs to catch up", 1_000, |n| {
            format!("run: a\nschedule: '@daily'\ncatchup: {{mode: all, limit: {n}}}\n")
        }),
        ("exit codes", 255, |n| format!("run: a\nretry: {{limit: 1, on: 'exit:{n}'}}\n")),
    ];
    assert_limits(&limits);
    accepted("run: a\nschedule: '@every 1s'\n");
    only("run: a\nschedule: '@every 999ms'\n");
}

/// Each cycle is reported separately, up to ten.
#[test]
fn cycles() {
    let file = |cycles: usize| {
        let mut text = "tasks:\n".to_owned();
        for at in 0..cycles {
            writeln!(text, "- {{id: a{at}, needs: b{at}, run: 'true'}}").unwrap();
            writeln!(text, "- {{id: b{at}, needs: a{at}, run: 'true'}}").unwrap();
        }
        text
    };
    assert_eq!(refused(&file(10)).len(), 10);
    assert_eq!(refused(&file(11)).len(), 10);
}

#[test]
fn duplicate_key_is_found_in_mappings_of_any_size() {
    for count in [2, 16, 17, 18, 200] {
        let keys: String = (0..count - 1).map(|at| format!("K{at}: v, ")).collect();
        for twice in [0, count - 2] {
            let found = only(&format!("run: 'true'\nenv: {{{keys} K{twice}: w}}\n"));
            assert_eq!(found.code, Code::DuplicateKey, "{count} {twice}");
        }
    }
}

#[test]
fn bytes() {
    let file = |bytes: usize| {
        let mut text = "run: 'true'\n#".to_owned();
        text.push_str(&"x".repeat(bytes - text.len()));
        text
    };
    accepted(&file(DOCUMENT_BYTES_MAX));
    assert_eq!(only(&file(DOCUMENT_BYTES_MAX + 1)).code, Code::Limit);
    assert_eq!(
        only(&file(5_000_000)).message,
        "the file is too large: 5000000 bytes, limit 4194304"
    );
}

#[test]
fn depth() {
    let file = |depth: usize| {
        let (open, close) = ("[".repeat(depth), "]".repeat(depth));
        format!("run: 'true'\nparams: {{p: {{type: list, default: {open}{close}}}}}\n")
    };
    accepted(&file(DEPTH_MAX - 3));
    assert_eq!(only(&file(DEPTH_MAX - 2)).code, Code::Limit);
    for deep in ["[".repeat(1_000_000), "- ".repeat(1_000_000), "? ".repeat(1_000_000)] {
        only(&deep);
    }
}

#[test]
fn nodes() {
    let file = |nodes: usize| {
        let items = vec!["1"; nodes].join(",");
        format!("run: 'true'\nparams: {{p: [{items}]}}\n")
    };
    // Seven other nodes: the root, two keys with their values, and `p` with its list.
    accepted(&file(NODES_MAX - 7));
    assert_eq!(only(&file(NODES_MAX - 6)).code, Code::Limit);
}

#[test]
fn aliases_count_at_their_expanded_size() {
    let mut laughs = "a0: &a0 [ha, ha, ha, ha, ha, ha, ha, ha, ha, ha]\n".to_owned();
    for level in 1..30 {
        let below = level - 1;
        let items = vec![format!("*a{below}"); 10].join(", ");
        writeln!(laughs, "a{level}: &a{level} [{items}]").unwrap();
    }
    assert_eq!(only(&laughs).code, Code::Limit);

    let long = "x".repeat(100_000);
    let items = vec!["*long"; 1_000].join(", ");
    assert_eq!(only(&format!("a: &long {long}\nb: [{items}]\n")).code, Code::Limit);
    assert_eq!(only("a: &a [*a]\n").code, Code::Syntax);
}

#[test]
fn reported_errors_are_capped() {
    let mut text = "tasks:\n".to_owned();
    for task in 0..5_000 {
        writeln!(text, "- {{id: t{task}, needs: [x{task}, y{task}], rnu: 'true'}}").unwrap();
    }
    let found = refused(&text);
    assert_eq!(found.len(), 201);
    assert_eq!(found[200].message, "14800 more errors are not shown");
}

/// The CPU time of this thread, which does not grow while other processes keep the machine busy.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    let ticks: u64 = fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum();
    Duration::from_millis(ticks * 10)
}

/// The largest workflow parses quickly, even if each task refers to a distant ancestor. It takes
/// 0.2 s in a release build. The bound only catches quadratic behavior.
#[test]
fn largest_workflow_parses_quickly() {
    let took_max = Duration::from_secs(if cfg!(debug_assertions) { 10 } else { 2 });
    let mut far = "tasks:\n- {id: t0, run: 'true'}\n".to_owned();
    for task in 1..TASKS_MAX {
        let (before, env) = (task - 1, "${{ tasks.t0.state }}");
        writeln!(far, "- {{id: t{task}, needs: t{before}, run: 'true', env: {{A: '{env}'}}}}")
            .unwrap();
    }
    let back: String = (0..TASKS_MAX)
        .map(|task| format!("- {{id: t{task}, needs: t{}, run: 'true'}}\n", (task + 1) % TASKS_MAX))
        .collect();
    let unknown: String = (0..TASKS_MAX)
        .map(|task| format!("- {{id: t{task}, needs: [u{task}, v{task}, w{task}], run: 'true'}}\n"))
        .collect();
    let files = [chain(TASKS_MAX), far, format!("tasks:\n{back}"), format!("tasks:\n{unknown}")];
    for (index, file) in files.iter().enumerate() {
        let began = cpu_time();
        let outcome = spec::parse(file, Some("large"));
        let took = cpu_time() - began;
        assert_eq!(outcome.is_ok(), index < 2);
        assert!(took < took_max, "file {index} took {took:?}");
    }
}

/// Whether a template is quoted depends on all the text before it, which must be scanned only once.
#[test]
fn script_with_many_templates_parses_quickly() {
    for filter in ["", " | shell_quote"] {
        let words = (0..5_000).map(|at| format!("      echo ${{{{ vars.v{at}{filter} }}}}\n"));
        let text = format!("tasks:\n  - id: a\n    run: |\n{}", words.collect::<String>());
        let began = cpu_time();
        let parsed = spec::parse(&text, Some("limits")).unwrap();
        assert_eq!(parsed.warnings.is_empty(), !filter.is_empty());
        let took = cpu_time() - began;
        assert!(took < Duration::from_secs(10), "it took {took:?}");
    }
}

/// Cuts, duplicates and replaces parts of valid and invalid files. A failure prints the seed.
#[test]
fn mutated_files_never_crash_the_parser() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/spec");
    let mut corpus: Vec<String> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap())
        .collect();
    corpus.sort();
    for seed in 0..short_or_full(2_000, 20_000_u64) {
        let mut rng = Dice(seed);
        let text = mutate(&corpus, &mut rng);
        let outcome = std::panic::catch_unwind(|| match spec::parse(&text, Some("fuzz")) {
            Ok(parsed) => parsed.definition.validate().map_err(|error| error.to_string()),
            Err(found) => {
                let shown = spec::render_text(&found, "fuzz", &text);
                if shown.is_empty() { Err("rejected without an error".to_owned()) } else { Ok(()) }
            }
        });
        assert!(matches!(outcome, Ok(Ok(()))), "seed {seed}: {outcome:?}\n{text}");
    }
}

fn mutate(corpus: &[String], rng: &mut Dice) -> String {
    const PIECES: [&str; 24] = [
        "\n",
        " ",
        "\t",
        ":",
        ": ",
        "- ",
        "[",
        "]",
        "{",
        "}",
        "\"",
        "'",
        "|",
        ">",
        "&a ",
        "*a",
        "!!str ",
        "${{",
        "}}",
        "\u{0}",
        "\u{feff}",
        "\u{1f600}",
        "? ",
        "---\n",
    ];
    let mut bytes = corpus[rng.below(corpus.len())].clone().into_bytes();
    for _ in 0..=rng.below(8) {
        let at = rng.below(bytes.len() + 1);
        let length = rng.below(24).min(bytes.len() - at);
        match rng.below(5) {
            0 => drop(bytes.drain(at..at + length)),
            1 => {
                let piece = bytes[at..at + length].to_vec();
                let to = rng.below(bytes.len() + 1);
                drop(bytes.splice(to..to, piece));
            }
            2 => drop(bytes.splice(at..at, PIECES[rng.below(PIECES.len())].bytes())),
            3 => {
                let other = &corpus[rng.below(corpus.len())];
                drop(bytes.splice(at..at + length, other.bytes().take(rng.below(200))));
            }
            _ => {
                let byte = u8::try_from(rng.below(256)).unwrap();
                bytes.insert(at, byte);
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// SplitMix64, which gives the same sequence for a seed on every machine.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        usize::try_from(mixed % bound.max(1) as u64).unwrap()
    }
}
