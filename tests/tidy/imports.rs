//! Checks that imports go one way: down the layers of each crate, and only to permitted libraries.

use std::collections::BTreeSet;

use super::packaging::manifest;
use super::{Source, assert_none, root, sources};

/// The layers of each crate, lowest first. A module may import only itself and lower layers, so the
/// modules of one layer do not import each other.
const LAYERS: &[(&str, &[&[&str]])] = &[
    ("raft/model/src/", &[&["format"], &["types"], &["state"], &["apply"], &["plan"]]),
    (
        "raft/src/",
        &[
            &["error"],
            &["platform"],
            &["types"],
            &["codec"],
            &["options"],
            &["store"],
            &["replica"],
            &["transport"],
            &["node"],
            &["offline"],
        ],
    ),
    (
        "api/src/",
        &[
            &["language"],
            &["backend", "channel"],
            &["artifact_list", "server"],
            &["resource"],
            &["planning"],
            &["v1"],
            &["console"],
        ],
    ),
    (
        "src/runtime/",
        &[
            &["authority", "csv", "database_url", "escape", "log_filter", "text_file"],
            &["glob", "logging", "http", "protocol"],
            &["bucket", "mail", "output"],
            &["task"],
        ],
    ),
    (
        "src/worker/",
        &[
            // System calls, and the types that several layers share.
            &["sys", "disk_fault", "error", "local_format", "servers", "starts", "state_file"],
            &["known_servers"],
            &["keepalive", "priority"],
            &["file_limit", "lease", "outbox", "pressure"],
            // The keeper.
            &["keeper"],
            &["capacity", "identity", "lease_handle", "lifecycle"],
            // Workspaces, their isolation, and the files that enter and leave them.
            &["workspace"],
            &["isolation"],
            &["artifacts", "previews"],
            &["logs", "project"],
            &["replicator", "retention"],
            // Task kinds and engines.
            &["task"],
            &["env"],
            &["remote"],
            // Attempts.
            &["attempt"],
            // The agent and its session.
            &["discovery", "status"],
            &["agent", "credential", "steward"],
            &["session"],
            &["handle"],
        ],
    ),
    ("src/cli/", &[&["render"], &["session"], &["commands"], &["verb"]]),
    ("src/", &[&["daemon"], &["commands"]]),
];

/// Modules outside the layers: crate roots, aliases of released names, and test-only code.
const UNLAYERED: &[&str] =
    &["lib", "main", "mod", "compat_tests", "fuzz", "internal", "sim_disk", "tests"];

/// Guards against a rule that passes because its folder has moved.
#[track_caller]
fn assert_exists(sources: &[Source], path: &str) {
    assert!(sources.iter().any(|source| source.is_in(path)), "{path} does not exist");
}

/// Returns the first segment of each path that follows `prefix` in `code`, including the members
/// of a `{...}` group.
fn segments_after(code: &str, prefix: &str) -> Vec<String> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let word = |text: &str| text.trim_start().chars().take_while(|&c| is_word(c)).collect();
    let mut found = Vec::new();
    for (start, _) in code.match_indices(prefix) {
        if code[..start].ends_with(|c| is_word(c) || c == ':') {
            continue;
        }
        let rest = &code[start + prefix.len()..];
        if !rest.starts_with('{') {
            found.push(word(rest));
            continue;
        }
        let mut depth = 0;
        for (offset, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            if depth == 0 {
                break;
            } else if depth == 1 && matches!(c, '{' | ',') {
                found.push(word(&rest[offset + 1..]));
            }
        }
    }
    found.retain(|segment: &String| !segment.is_empty());
    found
}

/// Returns the names directly under `folder` that `source` imports, by `crate::` or `super::`.
fn imports(source: &Source, folder: &str) -> Vec<String> {
    let code = source.code_lines().collect::<Vec<_>>().join(" ");
    let depth = source.path[folder.len()..].matches('/').count();
    let supers = "super::".repeat(depth + usize::from(source.stem() != "mod"));
    let mut found = segments_after(&code, "crate::");
    found.extend(segments_after(&code, &supers));
    found
}

#[test]
fn layers_import_only_downwards() {
    let sources = sources();
    let mut problems = Vec::new();
    for (folder, layers) in LAYERS {
        let level = |module: &str| layers.iter().position(|layer| layer.contains(&module));
        for module in layers.iter().copied().flatten() {
            assert_exists(&sources, &format!("{folder}{module}"));
        }
        for source in sources.iter().filter(|source| source.is_in(folder)) {
            let path = &source.path;
            let own = path[folder.len()..].split(['/', '.']).next().unwrap_or_default();
            let is_other_crate = root().join(folder).join(own).join("Cargo.toml").exists();
            if is_other_crate || UNLAYERED.contains(&own) {
                continue;
            }
            let Some(own_level) = level(own) else {
                problems.push(format!("{path}: add `{own}` to LAYERS"));
                continue;
            };
            for name in imports(source, folder).into_iter().filter(|name| name != own) {
                match level(&name) {
                    Some(level) if level < own_level => {}
                    Some(_) => problems.push(format!("{path}: `{name}` is not in a lower layer")),
                    None if UNLAYERED.contains(&name.as_str()) => {}
                    None => problems.push(format!("{path}: import `{name}` from its own module")),
                }
            }
        }
    }
    assert_none(problems);
}

#[test]
fn grouped_and_relative_imports_are_found() {
    let text = "use crate::{a::{X, Y}, b};\nuse super::super::c::Z;\nuse super::sibling;\n";
    let source = Source { path: "raft/src/store/log.rs".to_owned(), text: text.to_owned() };
    assert_eq!(imports(&source, "raft/src/"), ["a", "b", "c"]);
}

/// Paths that the files under `within` must not use, except for the files in `but`.
#[derive(Debug)]
struct Restriction {
    within: &'static str,
    never: &'static [&'static str],
    but: &'static [&'static str],
    why: &'static str,
}

/// Restrictions on libraries and on the standard library, which Cargo cannot express.
const RESTRICTIONS: &[Restriction] = &[
    Restriction {
        within: "raft/model/src/",
        never: &[
            "tokio::",
            "openraft::",
            "sled::",
            "axum::",
            "rand::",
            "quorate_raft::",
            "quorate_api::",
            "std::time::",
            "std::fs",
            "std::net",
            "std::thread",
            "HashMap",
            "HashSet",
        ],
        but: &[],
        why: "the model is pure: no clock, randomness, disk, network or unordered maps",
    },
    Restriction {
        within: "raft/expression/src/",
        never: &["std::time::", "std::fs", "std::net", "std::thread", "HashMap", "quorate_"],
        but: &[],
        why: "the value of an expression depends only on its inputs",
    },
    Restriction {
        within: "raft/model/src/",
        never: &["quorate_expression::"],
        but: &["raft/model/src/plan/"],
        why: "apply evaluates nothing, because two versions of the engine may disagree",
    },
    Restriction {
        within: "raft/",
        never: &["quorate_api::", "axum::", "reqwest::"],
        but: &[],
        why: "the Raft crate does not depend on the API",
    },
    Restriction {
        within: "raft/src/",
        never: &["sled::"],
        but: &["raft/src/platform/kv.rs", "raft/src/error.rs"],
        why: "sled is hidden behind the key-value store trait",
    },
    Restriction {
        within: "raft/src/store/wal/",
        never: &["openraft::", "quorate_model::"],
        but: &[],
        why: "the write-ahead log stores opaque records",
    },
    Restriction {
        within: "raft/src/store/history/",
        never: &["openraft::"],
        but: &[],
        why: "the history is written by apply and does not depend on consensus",
    },
    Restriction {
        within: "api/",
        never: &["quorate_raft::", "openraft::", "sled::"],
        but: &[],
        why: "the API does not depend on the Raft crate",
    },
    Restriction {
        within: "src/",
        never: &["openraft::", "sled::"],
        but: &[],
        why: "openraft and sled are private to the Raft crate",
    },
    Restriction {
        within: "api/spec/src/",
        never: &["tokio::", "axum::", "reqwest::", "std::fs", "std::net"],
        but: &[],
        why: "the workflow compiler does no I/O",
    },
    Restriction {
        within: "api/import/src/",
        never: &["std::fs", "std::net", "std::env", "SystemTime"],
        but: &["api/import/src/dolphin/tests.rs"],
        why: "an import depends only on its inputs",
    },
    Restriction {
        within: "api/dolphin/src/",
        never: &["quorate_api::", "quorate_server::", "quorate_raft::"],
        but: &[],
        why: "the DolphinScheduler API has only the caller's access to the cluster",
    },
    Restriction {
        within: "src/cli/",
        never: &["quorate_server::", "quorate_worker::", "quorate_raft::"],
        but: &[],
        why: "the CLI is an ordinary API client",
    },
    Restriction {
        within: "src/commands/",
        never: &["quorate_server::leader", "quorate_server::backend"],
        but: &[],
        why: "a command reaches a running node only through its API",
    },
    Restriction {
        within: "src/server/",
        never: &["quorate_worker::", "quorate_cli::"],
        but: &[],
        why: "the server reaches workers only through the session protocol",
    },
    Restriction {
        within: "src/worker/",
        never: &["quorate_server::", "quorate_cli::"],
        but: &[],
        why: "a worker reaches the leader only through the session protocol",
    },
    Restriction {
        within: "src/",
        never: &["anyhow::"],
        but: &["src/cli/", "src/commands/"],
        why: "callers match on errors; only the CLI, which prints them, uses anyhow",
    },
    Restriction {
        within: "src/",
        never: &["println!", "print!", "std::process::exit"],
        but: &["src/cli/", "src/commands/"],
        why: "only the CLI writes to stdout or exits",
    },
    Restriction { within: "raft/src/", but: &["raft/src/platform/mod.rs"], ..SIMULATED },
    Restriction { within: "src/server/leader/", ..SIMULATED },
    Restriction { within: "src/runtime/protocol/", ..SIMULATED },
    Restriction { within: "src/worker/", but: &["src/worker/tests/"], ..SIMULATED },
];

/// The restriction on code that runs in the simulation.
const SIMULATED: Restriction = Restriction {
    within: "",
    never: &["tokio::spawn"],
    but: &[],
    why: "a simulated pause stops only the tasks that `platform::spawn` started",
};

#[test]
fn restricted_libraries_are_not_used() {
    let sources = sources();
    let mut problems = Vec::new();
    for rule in RESTRICTIONS {
        assert_exists(&sources, rule.within);
        let inside = sources.iter().filter(|source| source.is_in(rule.within));
        for source in inside.filter(|source| !rule.but.iter().any(|but| source.is_in(but))) {
            let named = rule.never.iter().filter(|never| source.names(never));
            problems
                .extend(named.map(|never| format!("{} names {never}: {}", source.path, rule.why)));
        }
    }
    assert_none(problems);
}

/// Returns the workspace's crates that the crate in `folder` is built from, also through others.
fn built_from(folder: &str) -> BTreeSet<String> {
    let workspace = &manifest(root())["workspace"]["dependencies"];
    let (mut found, mut open) = (BTreeSet::new(), vec![root().join(folder)]);
    while let Some(folder) = open.pop() {
        let own = manifest(&folder);
        let tables = ["dependencies", "build-dependencies"].map(|table| own[table].as_object());
        for (name, declared) in tables.into_iter().flatten().flatten() {
            let inherited = workspace[name]["path"].as_str().map(|path| root().join(path));
            let path = declared["path"].as_str().map(|path| folder.join(path)).or(inherited);
            open.extend(path.filter(|_| found.insert(name.clone())));
        }
    }
    found
}

/// The API server embeds the console's templates, and `quorate-python` the Python package. An edit
/// to either recompiles every crate that is built from them.
#[test]
fn templates_and_python_files_recompile_only_their_users() {
    let mut problems = Vec::new();
    for (folder, never) in [
        ("src/runtime", &["quorate-api", "quorate-python"][..]),
        ("src/sql", &["quorate-api", "quorate-python"]),
        ("src/worker", &["quorate-api", "quorate-python"]),
        ("src/cli", &["quorate-api"]),
        ("src/server", &["quorate-python"]),
    ] {
        let crates = built_from(folder);
        assert!(crates.contains("quorate-wire"), "found only {crates:?} for {folder}");
        let found = never.iter().filter(|name| crates.contains(**name));
        problems.extend(found.map(|name| format!("{folder} must not depend on {name}")));
    }
    assert_none(problems);
}

#[test]
fn names_in_comments_and_tests_are_ignored() {
    let text =
        "//! sled::Db in a comment\nuse sled::Db;\n#[cfg(test)]\nmod tests {\n    anyhow::x\n}\n";
    let source = Source { path: "raft/src/a.rs".to_owned(), text: text.to_owned() };
    assert!(source.names("sled::"));
    assert!(!source.names("led::") && !source.names("anyhow::"));
    assert_eq!(source.code_lines().count(), 1);
}

#[test]
fn commands_do_not_import_each_other() {
    let sources = sources();
    assert_exists(&sources, "raft/model/src/apply/command/");
    let commands = || {
        let inside = sources.iter().filter(|source| source.is_in("raft/model/src/apply/command/"));
        inside.filter(|source| source.stem() != "mod")
    };
    let mut problems = Vec::new();
    for one in commands() {
        for other in commands().filter(|other| other.path != one.path) {
            if one.names(&format!("super::{}", other.stem())) {
                problems.push(format!("{} uses {}: move the shared code", one.path, other.path));
            }
        }
    }
    assert_none(problems);
}

#[test]
fn handlers_do_not_import_each_other() {
    const FOLDER: &str = "api/src/v1/";
    let sources = sources();
    assert_exists(&sources, FOLDER);
    let mut problems = Vec::new();
    for source in sources.iter().filter(|source| source.is_in(FOLDER) && source.stem() != "mod") {
        let is_shared = imports(source, "api/src/").iter().any(|name| name == "v1");
        if is_shared || source.names("super::") {
            let advice = "move the shared code to `resource` or `planning`";
            problems.push(format!("{} uses another file of {FOLDER}: {advice}", source.path));
        }
    }
    assert_none(problems);
}
