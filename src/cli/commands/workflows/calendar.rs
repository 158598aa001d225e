//! `calendar`: manages calendars, which restrict the days on which schedules fire.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use quorate_client::{Client, Error};
use quorate_expression::DaySet;
use quorate_model::workflow::Definition;
use quorate_model::{Name, Setting, SettingValue, Settings, Shift};
use quorate_wire::view::{Calendar, SettingView};
use serde::Deserialize;

use crate::commands::admin::setting::{GetArgs, RmArgs, ls, print, rm, version};
use crate::render::output::{Cell, Item, OutputArgs, print_id};
use crate::render::rows::age;
use crate::render::stdio::stdout;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{connect, day_list, text_file};

/// Subcommands of `quorate calendar`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum CalendarVerb {
    /// Create or replace a calendar; a schedule uses it with `calendar: NAME`
    Set(SetArgs),
    /// Show the days of a calendar
    Get(GetArgs),
    /// List calendars
    Ls(OutputArgs),
    /// Delete calendars
    Rm(RmArgs),
}

/// Arguments of `quorate calendar set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetArgs {
    /// Calendar name
    name: String,
    /// Days to include: MON-FRI, 12-24 (every year), 2026-12-24 or 2026-12-24..2027-01-02; @FILE
    /// reads one per line, or a CSV file with a date column [default: all days]
    #[arg(long, value_name = "DAYS", value_delimiter = ',')]
    include: Vec<String>,
    /// Days to exclude, in the same format as --include
    #[arg(long, value_name = "DAYS", value_delimiter = ',')]
    exclude: Vec<String>,
    /// How to handle a run on a day outside the calendar: skip it, or move it to the next or
    /// previous included day
    #[arg(long, value_name = "WHERE", default_value = "skip", value_parser = shift)]
    shift: Shift,
    #[command(flatten)]
    output: OutputArgs,
}

fn shift(text: &str) -> Result<Shift, String> {
    match text {
        "skip" => Ok(Shift::Skip),
        "next" => Ok(Shift::Next),
        "previous" => Ok(Shift::Previous),
        other => Err(format!("expected skip, next or previous, got {other:?}")),
    }
}

/// Runs a `calendar` subcommand.
///
/// # Errors
///
/// Fails if the calendar does not exist or its days are invalid.
pub(crate) async fn calendar(global: &Global, verb: CalendarVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    match verb {
        CalendarVerb::Set(SetArgs { name, include, exclude, shift, output }) => {
            let (include, exclude) = (days(include)?, days(exclude)?);
            let put = client.put_calendar(&name, &Calendar { include, exclude, shift }).await?;
            let mut out = stdout();
            print_id(&mut out, &output, "calendar", &name, &put)?;
            out.flush()?;
            Ok(Exit::Done)
        }
        CalendarVerb::Get(args) => {
            let found = client.setting::<Calendar>(&args.name).await?;
            let Calendar { include, exclude, shift } = &found.content;
            let mut text = format!("shift {}\n", word(*shift));
            text.extend(include.iter().map(|days| format!("include {days}\n")));
            text.extend(exclude.iter().map(|days| format!("exclude {days}\n")));
            print(&args.output, &found, &text)
        }
        CalendarVerb::Ls(output) => ls::<Calendar>(&client, &output).await,
        CalendarVerb::Rm(args) => rm::<Calendar>(&client, &args).await,
    }
}

/// A calendar file, in the format that `quorate calendar get NAME -o json` prints.
#[derive(Debug, Deserialize)]
struct CalendarFile {
    name: Name,
    #[serde(flatten)]
    days: Calendar,
}

/// Converts a calendar to its stored form.
pub(crate) fn setting(days: Calendar) -> Setting {
    let Calendar { include, exclude, shift } = days;
    let value = SettingValue::Calendar(quorate_model::Calendar { include, exclude, shift });
    value.into()
}

/// Fetches the cluster's calendars.
///
/// # Errors
///
/// Fails if the cluster is unreachable.
pub(crate) async fn fetch_all(client: &Client) -> Result<Settings, Error> {
    let all = client.settings::<Calendar>().await?.into_iter();
    Ok(Arc::new(all.map(|found| (found.name.local(), setting(found.content))).collect()))
}

/// Loads the calendars that a workflow's schedules use. Files take precedence over the cluster.
///
/// # Errors
///
/// Fails if a calendar is not found, or if it is in no file and no server is reachable.
pub(crate) async fn named(
    connect: impl Future<Output = anyhow::Result<Client>>,
    definition: &Definition,
    files: &[String],
) -> anyhow::Result<Settings> {
    let mut known = BTreeMap::new();
    for file in files {
        let text = text_file::read(file)?;
        let CalendarFile { name, days } = serde_json::from_str(&text)
            .with_context(|| format!("{file} is not a valid calendar"))?;
        let words = days.include.iter().chain(&days.exclude);
        DaySet::read(words.map(String::as_str)).with_context(|| format!("in {file}"))?;
        known.insert(name.local(), setting(days));
    }
    let named = || definition.schedules.iter().filter_map(|message| message.calendar.as_ref());
    let Some(name) = named().find(|name| !known.contains_key(*name)) else {
        return Ok(Arc::new(known));
    };
    let asked = || {
        format!("calendar {name} is not in any --calendar FILE and must be fetched from a server")
    };
    let client = connect.await.with_context(asked)?;
    let mut all = fetch_all(&client).await?;
    Arc::make_mut(&mut all).extend(known);
    match named().find(|name| !all.contains_key(*name)) {
        None => Ok(all),
        Some(name) => {
            let shared = super::notices::shared_with(&client, "calendar").await?;
            if shared.iter().any(|one| one.local() == *name) {
                let message = format!("calendar {name} is shared, and only its owner can read it");
                let hint = "apply the file, and then run `quorate schedule next WORKFLOW`";
                return Err(Failure::new(Exit::Denied, message).hint(hint).into());
            }
            let failure = Failure::new(Exit::NotFound, format!("calendar {name} not found"));
            Err(failure.hint(format!("create it with `quorate calendar set {name}`")).into())
        }
    }
}

/// Expands each `@FILE` argument to the days in the file.
fn days(words: Vec<String>) -> anyhow::Result<Vec<String>> {
    let mut days = Vec::new();
    for word in words {
        match word.strip_prefix('@') {
            Some(file) => days.extend(day_list::read(Path::new(file))?),
            None => days.push(word),
        }
    }
    Ok(days)
}

fn word(shift: Shift) -> &'static str {
    match shift {
        Shift::Skip => "skip",
        Shift::Next => "next",
        Shift::Previous => "previous",
    }
}

impl Item for SettingView<Calendar> {
    const KIND: &'static str = "calendar";
    const HEADINGS: &'static [&'static str] =
        &["CALENDAR", "INCLUDE", "EXCLUDE", "SHIFT", "VERSION", "UPDATED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let Calendar { include, exclude, shift } = &self.content;
        vec![
            self.id().into(),
            include.join(" ").into(),
            exclude.join(" ").into(),
            word(*shift).into(),
            version(self),
            age(self.updated_at, now_ms),
        ]
    }
}
