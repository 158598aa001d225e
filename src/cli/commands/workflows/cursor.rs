//! `cursor`: shows and resets the positions of incremental tasks.

use std::io::Write as _;

use quorate_wire::request::ResetCursorRequest;
use quorate_wire::view::CursorView;
use serde_json::Value;

use crate::render::output::{Cell, Item, OutputArgs, print_list};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::confirm::confirm_effect;
use crate::session::connect::{self, now_ms};
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Subcommands of `quorate cursor`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum CursorVerb {
    /// List the cursors of a workflow
    Ls {
        /// Workflow name
        workflow: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Choose where the next run of a task starts
    Reset {
        /// Workflow name
        workflow: String,
        /// Task ID
        task: String,
        /// New position, as JSON or as text [default: the beginning]
        #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
        to: Option<String>,
    },
}

/// Runs a `cursor` subcommand.
///
/// # Errors
///
/// If there is no such workflow or cursor, or the user does not confirm.
pub(crate) async fn cursor(global: &Global, verb: CursorVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    match verb {
        CursorVerb::Ls { workflow, output } => {
            let (page, mut out) = (client.cursors(&workflow).await?, stdout());
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
            out.flush()?;
        }
        CursorVerb::Reset { workflow, task, to } => {
            let start = to.clone().unwrap_or_else(|| "the beginning".to_owned());
            confirm_effect(
                global,
                &format!("{task} will repeat or skip data, starting at {start}"),
            )?;
            // A code such as 007 keeps its spelling.
            let read = |text: String| {
                let value = serde_json::from_str::<Value>(&text).ok();
                value
                    .filter(|it| !it.is_number() || text == it.to_string().as_str())
                    .unwrap_or(Value::String(text))
            };
            let request = ResetCursorRequest { task, value: to.map(read).into() };
            client.reset_cursor(&workflow, &request).await?;
            eprint_line(format_args!("the next run of {} starts at {start}", request.task));
        }
    }
    Ok(Exit::Done)
}

impl Item for CursorView {
    const KIND: &'static str = "cursor";
    const HEADINGS: &'static [&'static str] = &["TASK", "POSITION", "AGE", "PARAMS"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.task.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let position =
            self.value.as_str().or_else(|| self.value.is_null().then_some("the beginning"));
        let position = position.map_or_else(|| self.value.to_string(), str::to_owned);
        let params = Some(self.params.to_string()).filter(|it| it != "{}").unwrap_or_default();
        let moved = self.logical_time.map_or_else(|| String::new().into(), |at| age(at, now_ms));
        vec![self.id().into(), position.into(), moved, params.into()]
    }
}
