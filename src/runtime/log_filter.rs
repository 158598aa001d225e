//! Keeps the `QUORATE_LOG` filters of release 0.2.0 working.
//!
//! The target of a log event is the path of its module, so it changes when the module moves.

/// Released targets, each with the module that now holds its code.
const MOVED: &[(&str, &str)] = &[
    ("quorate::cli", "quorate_cli"),
    ("quorate::cli::commands::admin", "quorate::commands"),
    ("quorate::output", "quorate_runtime::output"),
    ("quorate::protocol", "quorate_runtime::protocol"),
    ("quorate::server", "quorate_server"),
    ("quorate::worker", "quorate_worker"),
    ("quorate::worker::attempt::workspace", "quorate_worker::workspace"),
    ("quorate::worker::drain", "quorate_worker::handle::drain"),
    ("quorate::worker::remote::driver", "quorate_worker::attempt::driver"),
];

/// Adds a directive for the current target of each released target that `filter` matches.
pub(crate) fn translate(filter: &str) -> String {
    let mut directives: Vec<(&str, &str)> = filter.split(',').map(split_target).collect();
    directives.retain(|(target, _)| target.starts_with("quorate:"));
    // Of two directives for one target the later wins, so the more specific must come later.
    directives.sort_by_key(|(target, _)| target.len());
    let mut translated = String::new();
    for (target, rest) in directives {
        for (old, new) in MOVED {
            // A directive matches every target that starts with its own.
            let tail = target.strip_prefix(old).or_else(|| old.starts_with(target).then_some(""));
            translated.extend(tail.map(|tail| format!("{new}{tail}{rest},")));
        }
    }
    translated + filter
}

/// Splits a directive into its target and the span and level that follow.
fn split_target(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::EnvFilter;

    use super::*;

    /// Whether the leader, the worker's session and the driver log at debug level.
    fn debugged(filter: &str) -> [bool; 3] {
        let filter = EnvFilter::try_new(translate(filter)).unwrap();
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        tracing::subscriber::with_default(subscriber, || {
            [
                enabled!(target: "quorate_server::leader", Level::DEBUG),
                enabled!(target: "quorate_worker::session", Level::DEBUG),
                enabled!(target: "quorate_worker::attempt::driver", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn released_filters_select_the_same_modules() {
        for (filter, wanted) in [
            ("info", [false, false, false]),
            ("quorate=debug", [true, true, true]),
            ("quorate::=debug", [true, true, true]),
            ("info,quorate::server::leader=debug", [true, false, false]),
            ("quorate::worker", [false, true, true]),
            ("debug,quorate::worker=warn", [true, false, false]),
            ("quorate::worker::remote=debug,quorate::worker=off", [false, false, true]),
            ("quorate_server=debug,quorate::server=off", [true, false, false]),
        ] {
            assert_eq!(debugged(filter), wanted, "{filter}");
        }
    }
}
