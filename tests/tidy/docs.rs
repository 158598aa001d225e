//! Checks that the documentation's links, paths, code names and rule numbers all resolve.

mod flags;

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;

use super::{Source, assert_none, files, relative, root, sources};

/// A word in code font that starts with one of these is a path from the repository root.
const FOLDERS: &[&str] =
    &["src/", "raft/", "api/", "tests/", "scripts/", "examples/", "docs/", ".ci/"];

/// Every Markdown file in the repository.
fn pages() -> Vec<Source> {
    let top = fs::read_dir(root()).expect("the folder can be listed");
    let listed = top.map(|entry| entry.expect("the entry can be read").path());
    let paths = listed.chain(files()).filter(|path| path.extension().is_some_and(|it| it == "md"));
    paths.map(|path| page(&relative(&path))).collect()
}

fn page(path: &str) -> Source {
    let text = fs::read_to_string(root().join(path));
    Source { path: path.to_owned(), text: text.unwrap_or_else(|error| panic!("{path}: {error}")) }
}

fn pattern(regex: &str) -> Regex {
    Regex::new(regex).expect("the pattern is valid")
}

/// The text outside fenced code blocks.
fn prose(markdown: &str) -> String {
    markdown.split("```").step_by(2).collect()
}

/// The words inside code spans and fenced code blocks.
fn code_words(markdown: &str) -> impl Iterator<Item = &str> {
    markdown.split('`').skip(1).step_by(2).flat_map(str::split_whitespace)
}

/// The targets of links and images, except external URLs.
fn links(markdown: &str) -> Vec<String> {
    let text: String = prose(markdown).split('`').step_by(2).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

/// The anchors that GitHub generates for the headings. A repeated heading gets a number.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(markdown).lines().filter(|line| line.starts_with('#')) {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let slug: String =
            title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect();
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

#[test]
fn links_and_anchors_are_read_outside_code_only() {
    let markdown = "# A `b_c`, d\n[`x`](y.md#z) `[no](no)` [web](https://example.com)\n\
                    ```sh\n# [no](no)\n```\n## Same\n## Same\n";
    assert_eq!(links(markdown), ["y.md#z"]);
    assert_eq!(Vec::from_iter(anchors(markdown)), ["a-b_c-d", "same", "same-1"]);
}

#[test]
fn every_link_and_anchor_resolves() {
    let mut broken = Vec::new();
    for page in pages() {
        let own = root().join(&page.path);
        for link in links(&page.text) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() { own.clone() } else { own.with_file_name(file) };
            let has_anchor =
                || fs::read_to_string(&target).is_ok_and(|text| anchors(&text).contains(anchor));
            if !target.exists() {
                broken.push(format!("{} links to {link}: no such file", page.path));
            } else if !anchor.is_empty() && !has_anchor() {
                broken.push(format!("{} links to {link}: no such heading", page.path));
            }
        }
    }
    assert_none(broken);
}

#[test]
fn the_index_lists_every_page_of_the_manual() {
    let linked = links(&page("docs/index.md").text);
    let manual =
        pages().into_iter().filter_map(|it| it.path.strip_prefix("docs/").map(str::to_owned));
    let unlisted = manual.filter(|path| path != "index.md" && !linked.contains(path));
    assert_none(unlisted.map(|path| format!("docs/{path}: add it to docs/index.md")));
}

#[test]
fn every_repository_path_in_the_docs_exists() {
    let is_path = |word: &&str| {
        FOLDERS.iter().any(|folder| word.starts_with(folder)) && !word.contains(['<', '*', '{'])
    };
    let mut broken = Vec::new();
    for page in pages() {
        // curl and the CLI read a file as `@path`.
        let paths = code_words(&page.text).map(|word| word.trim_start_matches('@')).filter(is_path);
        let missing = paths.filter(|path| !root().join(path).exists());
        broken.extend(missing.map(|path| format!("{} names {path}: no such path", page.path)));
    }
    assert_none(broken);
}

/// The rule numbers in a text: `R8` in a comment or string, or `r8` in the name of a test or script.
fn cited_rules(text: &str, citation: &Regex) -> BTreeSet<String> {
    let found = citation.captures_iter(text).filter_map(|it| it.get(1).or_else(|| it.get(2)));
    found.map(|number| number.as_str().to_uppercase()).collect()
}

/// Excludes percent-encoding such as `%A9`, and times after a placeholder such as `{day}T12`.
const CITATION: &str = r"[^%}\w]([AFIJLMRT][1-9]\d?)\b|(?:fn |/)([rt][1-9]\d?)_";

#[test]
fn rule_numbers_are_found_in_comments_and_test_names() {
    let text = "// R8, I12: %C3%A9 {day}T12 UTF8\nfn r10_holds() {} lease/t9_adopts";
    assert_eq!(Vec::from_iter(cited_rules(text, &pattern(CITATION))), ["I12", "R10", "R8", "T9"]);
}

#[test]
fn every_rule_number_in_the_code_is_defined() {
    let [guarantees, rules, testing] =
        ["reference/guarantees", "internals/rules", "internals/testing"]
            .map(|name| page(&format!("docs/{name}.md")));
    let citation = pattern(CITATION);
    // Benchmarks have their own ids, and test data is arbitrary text.
    let skipped = ["tests/bench/", "scripts/bench"];
    let is_code = |path: &String| {
        let is_script = path.starts_with("scripts/") || path.contains("/testscripts/");
        let is_source = path.ends_with(".rs") || path.ends_with(".py");
        (is_script || is_source) && !skipped.iter().any(|start| path.starts_with(start))
    };
    let mut broken = Vec::new();
    for path in files().iter().map(|path| relative(path)).filter(is_code) {
        for rule in cited_rules(&format!("{path} {}", page(&path).text), &citation) {
            // Fuzz targets and mutants are tests, not rules.
            let home = match &rule[..1] {
                "A" => &guarantees,
                "F" | "M" => &testing,
                _ => &rules,
            };
            if !home.text.contains(&format!("\n| {rule} | ")) {
                broken.push(format!("{path} cites {rule}: define it in {}", home.path));
            }
        }
    }
    assert_none(broken);
}

/// The names of functions, constants, modules and scripts, with and without their parent module.
fn names_of_tests() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for path in files() {
        let path = relative(&path);
        let parts: Vec<&str> = path.split(['/', '.']).collect();
        names.extend(parts.iter().copied().map(str::to_owned));
        names.extend(parts.windows(2).map(|pair| pair.join("::")));
    }
    for source in sources() {
        let inner =
            source.text.split("\nmod ").skip(1).filter_map(|rest| rest.split([' ', ';']).next());
        let modules: Vec<&str> = source.path.split(['/', '.']).chain(inner).collect();
        let items = ["fn ", "const "].into_iter().flat_map(|it| source.text.split(it).skip(1));
        for name in items.filter_map(|rest| rest.split(['(', '<', ':']).next()) {
            names.insert(name.to_owned());
            names.extend(modules.iter().map(|module| format!("{module}::{name}")));
        }
    }
    names
}

/// A name that ends in `*` or `…` is a prefix.
#[test]
fn every_test_and_function_that_the_docs_name_exists() {
    let places = ["docs/reference/guarantees.md", "docs/internals/"];
    let runbooks =
        ["cluster", "nodes", "backup", "disks"].map(|it| format!("docs/operate/{it}.md"));
    let cites_code =
        |page: &Source| runbooks.contains(&page.path) || places.iter().any(|it| page.is_in(it));
    let names = names_of_tests();
    for page in pages().into_iter().filter(cites_code) {
        let missing = tests_missing(&page.text, &names).into_iter();
        assert_none(missing.map(|word| format!("{} names {word}: no such item", page.path)));
    }
}

fn tests_missing<'t>(text: &'t str, names: &BTreeSet<String>) -> BTreeSet<&'t str> {
    const WORDS_OF_A_TEST: usize = 5;
    let is_name = |word: &&str| {
        let letter = |c: char| c.is_ascii_alphanumeric() || "_:*…".contains(c);
        // A name in capitals is an environment variable, not a test.
        let is_long =
            word.split('_').count() >= WORDS_OF_A_TEST && word.contains(char::is_lowercase);
        word.chars().all(letter) && (word.contains("::") || is_long)
    };
    let is_there = |word: &&str| {
        let word = word.trim_end_matches("::");
        let module = word.rsplit("::").nth(1).unwrap_or_default();
        let last = word.rsplit("::").next().unwrap_or_default().len();
        // Include the parent module, if there is one. A type is not a module.
        let is_module = module.starts_with(|c: char| c.is_ascii_lowercase());
        let from = if is_module { module.len() + "::".len() } else { 0 };
        let last = &word[word.len() - last - from..];
        match last.strip_suffix(['*', '…']) {
            Some(start) => names.iter().any(|name| name.starts_with(start)),
            None => names.contains(last),
        }
    };
    code_words(text).filter(is_name).filter(|word| !is_there(word)).collect()
}
