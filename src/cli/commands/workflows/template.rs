//! `template`: lists the shipped task templates, or prints one.

use std::io::Write as _;

use quorate_spec::uses::{self, JSON_SCHEMA};

use crate::render::stdio::stdout;
use crate::session::exit::{Exit, Failure};

/// Arguments of `quorate template`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "A task runs a template with `uses: NAME`, and sets its inputs under `with`. To \
                  change a template, save it under another name as templates/NAME.yaml beside the \
                  workflow file."
)]
pub struct TemplateArgs {
    /// Template to print; without it, list all
    name: Option<String>,
    /// Print the JSON Schema for template files
    #[arg(long, conflicts_with = "name")]
    schema: bool,
}

/// Prints the list, a template or the schema.
///
/// # Errors
///
/// Fails if there is no such template, or stdout cannot be written.
pub(crate) fn template(args: &TemplateArgs) -> anyhow::Result<Exit> {
    let mut out = stdout();
    if let Some(name) = &args.name {
        let text = uses::shipped(name).ok_or_else(|| {
            let failure = Failure::new(Exit::NotFound, format!("no template {name:?} is shipped"));
            failure.hint("run `quorate template` to list them")
        })?;
        out.write_all(text.as_bytes())?;
    } else if args.schema {
        out.write_all(JSON_SCHEMA.as_bytes())?;
    } else {
        for (name, text) in uses::all_shipped() {
            let about = uses::read_template(text).map(|template| template.description);
            writeln!(out, "{name:12}{}", about.unwrap_or_default())?;
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}
