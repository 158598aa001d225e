//! The flags that `quorate server` and `quorate worker` get from the table of settings.

use std::collections::BTreeMap;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::{Config, Overrides, SETTINGS, Scope, Setting};

/// The settings on the command line of a server.
pub(crate) type ServerFlags = Flags<false>;

/// The settings on the command line of a standalone worker, and in the variables that it reads.
pub(crate) type WorkerFlags = Flags<true>;

/// Parsed flags, for `#[command(flatten)]`.
#[derive(Clone, Debug)]
pub(crate) struct Flags<const IS_WORKER: bool>(ArgMatches);

/// The flag that is short for the label of the same name.
const GROUP: &str = "group";

fn settings(is_worker: bool) -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().filter(move |setting| !is_worker || setting.scope >= Scope::WorkerFlag)
}

fn add_flags(mut command: Command, is_worker: bool) -> Command {
    // A bad value is a usage error if clap reads the variable. `Config::load` reads a server's
    // other variables, and fails with a different exit code.
    let read_by_clap = if is_worker { Scope::Worker } else { Scope::Jobs };
    for setting in settings(is_worker) {
        command = command.arg(setting.to_arg(setting.scope >= read_by_clap));
        if setting.key == "labels" {
            let help =
                "Worker group that tasks can select with `group`; short for --label group=NAME";
            command = command.arg(Arg::new(GROUP).long(GROUP).value_name("NAME").help(help));
        }
    }
    command
}

fn apply_flags(matches: &ArgMatches, is_worker: bool, overrides: &mut Overrides) {
    let group = matches.get_one::<String>(GROUP);
    if group.is_some() {
        // Like `--label`, this flag replaces the labels of the other sources.
        overrides.labels = None;
    }
    for setting in settings(is_worker) {
        let id = setting.flag_name();
        if matches.value_source(&id).is_some_and(|source| source != ValueSource::DefaultValue) {
            (setting.field)(overrides).set_from_flag(matches, &id);
        }
    }
    if let Some(group) = group {
        overrides.labels.get_or_insert_with(BTreeMap::new).insert(GROUP.to_owned(), group.clone());
    }
}

impl<const IS_WORKER: bool> Flags<IS_WORKER> {
    /// Replaces the values in `lower` for which a flag was given.
    pub(crate) fn apply(&self, mut lower: Overrides) -> Overrides {
        apply_flags(&self.0, IS_WORKER, &mut lower);
        lower
    }
}

impl WorkerFlags {
    /// Fills in the defaults, and checks no range. A standalone worker has no configuration file.
    pub(crate) fn to_config(&self) -> Config {
        self.apply(Overrides::default()).with_defaults()
    }
}

impl<const IS_WORKER: bool> clap::Args for Flags<IS_WORKER> {
    fn augment_args(command: Command) -> Command {
        add_flags(command, IS_WORKER)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_WORKER: bool> clap::FromArgMatches for Flags<IS_WORKER> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.clone_from(matches);
        Ok(())
    }
}
