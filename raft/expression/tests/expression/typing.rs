//! Text that looks typed gives the result of its typed value, or an error.

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use quorate_expression::{Context, FILTERS, render};
use serde_json::{Value, json};

/// The forms of each type of expression. `N`, `B`, `L` and `R` stand for a number, a boolean, a list
/// of numbers and a list of rows. `S` is any result.
const NUMBERS: &str = "N + N; N - N; N * N; N / N; N // N; N % N; N ** 2; -N; N | abs; N | round; \
    N | round(N); N | int; N | float; B | int; L | sum; L | min; L | max; L | first; L | last; \
    L | length; L | count; R | sum(attribute='n'); L | sum(start=N); L[N]; L | attr(N); N or N; \
    N or 7; N and N; N if B else N; N if N else N; gone | default(N); N | d(7, true); \
    N | default(N, B); (R | max(attribute='n')).n; {1: 5, 9: 6, 10: 7}[N] | default(0)";
const BOOLEANS: &str = "N == N; N != N; N < N; N <= N; N > N; N >= N; N < N <= N; N == '10'; \
    N > '9'; B == B; B != B; B == true; N == true; not B; not N; B and B; B or B; B or false; \
    N in L; N not in L; B in [true]; N in {1: 0, 10: 0}; L == L; L < L; (N, N) > (N, N); R == R; \
    N is eq(N); N is ne(N); N is lt(N); N is le(N); N is gt(N); N is ge(N); N is in(L); N is odd; \
    N is even; N is divisibleby(N); B is true; B is false; B is sameas(true); N is number; \
    N is integer; N is float; B is boolean; N is none; N is defined; N is startingwith('1'); \
    N is endingwith('0'); N | bool; B | bool; B if B else B; B | default(true, true)";
const LISTS: &str = "[N, N, N]; L + L; L * 2; L | sort; L | sort(reverse=true); L | unique | list; \
    L | reverse | list; L | select | list; L | reject | list; L | select('gt', N) | list; \
    L | reject('in', L) | list; L | select('odd') | list; L | map('abs') | list; L[N:]; \
    L | chain(L) | list; R | map(attribute='n') | list; range(N) | list; L | batch(N) | first; \
    L | slice(N) | first; L | zip(L) | sort | map('last') | list";
const ROWS: &str = "[{'n': N, 'b': B}, {'n': N, 'b': B}]; R | sort(attribute='n'); \
    R | sort(attribute='b,n'); R | selectattr('b') | list; R | rejectattr('n', 'lt', N) | list; \
    R | unique(attribute='n') | list; R | groupby('n') | map(attribute='list') | last | list";
const RESULTS: &str = "N; B; L; R; N; B; B; L; N ~ B; L | join(','); '-' * N; '%s' | format(N); \
    {'a': N, 'b': N} | dictsort(by='value'); {'a': N, 'b': N} | items | map('last') | max; \
    N | string; N | trim; B | lower; B | upper; B | title; B | capitalize; N | replace('1', '2'); \
    N | shell_quote; N | e; N | escape; N | safe; N | string | split('.'); N | string | lines; \
    'a\\nb' | indent(N); day | add_seconds(N); day | add_minutes(N); day | add_hours(N); \
    day | add_days(N); day | add_weeks(N); day | add_months(N); day | add_years(N)";

/// These ask for the type itself, or take only dates.
const WITHOUT_TYPED_INPUT: &str = "json from_json date timestamp day_of_year quarter week weekday \
    week_year dolphin_placeholders";

fn inputs(as_text: bool) -> Context {
    let leaf = |value: Value| if as_text { json!(value.to_string()) } else { value };
    let numbers =
        [json!(0), json!(1), json!(2), json!(9), json!(10), json!(-3), json!(1.0), json!(2.5)];
    let mut context = Context::default();
    context.set("n", &numbers.into_iter().map(leaf).collect());
    context.set("b", &[json!(true), json!(false)].into_iter().map(leaf).collect());
    context.set("day", &json!("2026-03-01"));
    context
}

fn generate(form: &str, depth: u32, random: &mut TestRng) -> String {
    let mut part = |letter: char| {
        let forms = match letter {
            'N' if depth == 0 => "n[0]; n[1]; n[2]; n[3]; n[4]; n[5]; n[6]; n[7]; 0; 2; 10",
            'B' if depth == 0 => "b[0]; b[1]; b[0]; b[1]; true; false",
            'L' if depth == 0 => "[N, N, N]; [N, N]",
            'R' if depth == 0 => "[{'n': N, 'b': B}, {'n': N, 'b': B}]",
            'N' => NUMBERS,
            'B' => BOOLEANS,
            'L' => LISTS,
            'R' => ROWS,
            'S' => RESULTS,
            other => return other.to_string(),
        };
        let forms: Vec<&str> = forms.split("; ").collect();
        let form = forms[random.random_range(0..forms.len())];
        let depth = if letter == 'S' { depth } else { random.random_range(0..depth.max(1)) };
        format!("({})", generate(form, depth, random))
    };
    form.chars().map(&mut part).collect()
}

fn printed(expression: &str, context: &Context) -> Result<String, String> {
    render(&format!("${{{{ {expression} }}}}"), context).map_err(|error| error.to_string())
}

#[test]
fn text_gives_the_result_of_its_typed_value_or_an_error() {
    let (typed, text) = (inputs(false), inputs(true));
    let plain = |printed: String| printed.replace('"', "").to_lowercase();
    let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let (mut valid, mut answered) = (0, 0);
    for round in 0..30_000 {
        let expression = generate("S", 1 + round % 3, &mut random);
        let Ok(expected) = printed(&expression, &typed) else { continue };
        valid += 1;
        match printed(&expression, &text) {
            Ok(found) => assert_eq!(plain(found), plain(expected), "{expression}"),
            Err(reason) => {
                assert!(!reason.contains("engine failed"), "{expression}: {reason}");
                continue;
            }
        }
        answered += 1;
    }
    assert!(valid > 20_000 && answered > valid * 3 / 4, "{answered} of {valid}");
}

#[test]
fn the_generator_uses_every_filter() {
    let forms = [NUMBERS, BOOLEANS, LISTS, ROWS, RESULTS, WITHOUT_TYPED_INPUT].join(" ");
    let words: Vec<&str> = forms.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    for filter in FILTERS.iter().filter(|filter| !filter.contains("_day_of_")) {
        assert!(words.contains(filter), "{filter}");
    }
}

fn outputs() -> Context {
    let mut context = Context::default();
    let all = json!({
        "no": "false", "yes": "True", "zero": "0", "nine": "9", "ten": " 10\n", "word": "ten",
        "list": "[1, 10]", "none": "[]", "empty": "", "version": "1.1", "null": null,
        "day": "2026-03-01", "local": "01.03.2026", "ids": "15,25", "nan": "nan",
        "share": "95%", "map": "{}", "repr": "['a']",
    });
    context.set("t", &all);
    context
}

#[test]
fn text_is_converted_where_its_type_is_shown() {
    for (expression, expected) in [
        ("[not t.no, t.no and true, t.no or true, 1 if t.no else 2]", "[true,false,true,2]"),
        ("[t.nine in [1, 9], t.nine not in [1, 9], {9: 'a'}[t.nine]]", r#"[true,false,"a"]"#),
        ("[t.nine + 1, t.nine * 2, t.ten - t.nine, -t.nine, t.zero or 5]", "[10,18,1,-9,5]"),
        ("[t.nine, t.ten] | sum", "19"),
        ("[t.ten, t.nine, 3] | min", "3"),
        ("[t.ten, t.empty, t.nine] | max(type='number') | int", "10"),
        ("[t.list == [1, 10], t.yes == true, t.zero == false]", "[true,true,true]"),
        ("[t.gone | default('2') * 2, not t.gone | default('false')]", "[4,true]"),
        ("['10' == 10, '18446744073709551615' > 18446744073709551614]", "[true,true]"),
        ("[t.null > 0, 15 in t.ids, t.day > '2026-02', t.day > '']", "[false,true,true,true]"),
        (
            "[t.day < '9999-12-31', '9999-12-31T23:59:59Z' > '9999-12-31 23:59:59+01:00']",
            "[true,true]",
        ),
        ("1772359200000 | date", "2026-03-01"),
        ("'%03d' | format(t.nine)", "009"),
        ("[t.word != 10, t.word != true, t.yes == 1]", "[true,true,false]"),
    ] {
        assert_eq!(printed(expression, &outputs()).as_deref(), Ok(expected), "{expression}");
    }
}

#[test]
fn text_stays_text_where_that_is_shown() {
    for (expression, expected) in [
        ("'12' * 2 ~ '0' * t.nine ~ (t.nine + '01')", "1212000000000901"),
        (
            "['10' < '9', t.nine | string > t.ten | string, t.version | string == '1.10']",
            "[true,true,false]",
        ),
        ("['10', '9'] | sort | join ~ [t.nine, '10', 'a'] | sort | join", "109109a"),
        ("[t.nine, '10'] | max(type='text')", "9"),
        ("[t.list | string | length, t.list[1:-1], '10' in t.list]", r#"[7,"1, 10",true]"#),
        ("'[\"<\"]' | e", "[&quot;&lt;&quot;]"),
        // The importers and the Python compiler have written these into stored workflows.
        ("[t.zero | default('', true), t.no | default('', true)]", r#"["0","false"]"#),
        ("[t.no | trim or '0', t.empty | trim or '0']", r#"["false","0"]"#),
        ("[t.zero | from_json if t.zero else none, t.no if t.no else none]", r#"[0,"false"]"#),
        ("('-m  ' ~ t.zero) | string | split(' ') | select | list", r#"["-m","0"]"#),
        ("[t.zero] | select | reject('number') | list", r#"["0"]"#),
    ] {
        assert_eq!(printed(expression, &outputs()).as_deref(), Ok(expected), "{expression}");
    }
}

#[test]
fn doubt_is_an_error_that_names_the_filter() {
    for (expression, advice) in [
        ("t.ten > t.nine", "`| int`"),
        ("t.version == '1.10'", "`| string`"),
        ("t.yes == 'true'", "`| bool`"),
        ("t.nine + t.zero", "join with `~`"),
        ("not t.zero", "`| float`"),
        ("1 if t.none else 2", "`| from_json`"),
        ("t.list | length", "`| from_json`"),
        ("t.list[0]", "`| from_json`"),
        ("0 in t.list", "`| from_json`"),
        ("[t.nine, t.ten] | max", "type=\"number\""),
        ("t.word > 10", "cannot compare the string \"ten\" with 10: it is not a number"),
        ("'ten' > 10", "it is not a number"),
        ("t.null < 10", "`is none`"),
        ("[t] | selectattr('null', 'lt', 10) | list", "`is none`"),
        ("[t.nine] > 10", "`| length`"),
        ("t.nan | float > 10", "NaN"),
        ("t.nan | int", "\"nan\" is not a number"),
        ("t.day > t.word", "not a valid time"),
        ("t.day == 2026-3-1", "write a date in quotes"),
        ("t.local > '28.02.2026'", "not a valid time"),
        ("[t.local, t.local] | max", "do not sort by time"),
        ("(t.day ~ 'T10:00') | date('H') >= '9'", "`| int`"),
        ("5 in t.ids", "`| split(',')`"),
        ("t.share > '100%'", "by their numbers"),
        ("not t.map", "`| from_json`"),
        ("t.repr | length", "print it as JSON"),
        ("t.ids | join(';')", "`| split(',')`"),
        ("('nu' ~ 'll') | bool", "neither true nor false"),
        ("t.day | add_hours(0.5)", "add_hours: 0.5 must be a whole number"),
        ("t.gone > 10", "undefined value in t.gone"),
    ] {
        let reason = printed(expression, &outputs()).expect_err(expression);
        assert!(reason.contains(advice), "{expression}: {reason}");
    }
}

#[test]
fn rule_applies_to_statements_and_leaves_raw_blocks_alone() {
    let text =
        "${% if t.no %}a${% elif t.ten > 9 -%} b${% endif %}${% raw %}${{ '1' }}${% endraw %}";
    assert_eq!(render(text, &outputs()).as_deref(), Ok("b${{ '1' }}"));
}
