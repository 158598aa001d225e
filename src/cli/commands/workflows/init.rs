//! `init`: creates a starter workflow file.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use quorate_api::spec::name_of_file;

use crate::cli::render::stdio::eprint_line;
use crate::cli::session::exit::{Exit, Failure};
use crate::cli::session::options::Global;
use crate::cli::session::{connect, document};

/// The template of a new file. [`scaffold`] prepends a line that depends on the current context.
const SCAFFOLD: &str = include_str!("init/scaffold.yaml");

/// The placeholder for the workflow name in [`SCAFFOLD`].
const NAME: &str = "scaffold";

/// The default workflow name.
const NAME_DEFAULT: &str = "hello";

/// Arguments of `quorate init`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// Workflow name, or path of the file to create
    #[arg(value_name = "NAME", default_value = NAME_DEFAULT)]
    name: String,
}

/// Writes a runnable workflow file. Never overwrites an existing file.
///
/// # Errors
///
/// Fails if the name is invalid, or if the file already exists or cannot be written.
pub(crate) fn init(global: &Global, args: &InitArgs) -> anyhow::Result<Exit> {
    let file = if document::is_file(&args.name) {
        args.name.clone()
    } else {
        format!("{}.quorate.yaml", args.name)
    };
    let Some(name) = name_of_file(&file) else {
        let failure =
            Failure::new(Exit::Usage, format!("cannot derive a valid workflow name from {file:?}"));
        return Err(failure
            .hint("use a name such as daily-sales: quorate init daily-sales")
            .into());
    };
    let text = scaffold(&name, connect::addresses(global)?.first().map_or("", String::as_str));
    let mut created = match OpenOptions::new().write(true).create_new(true).open(&file) {
        Ok(created) => created,
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            let failure = Failure::new(Exit::Conflict, format!("{file} already exists"));
            return Err(failure.hint("choose another name, or remove the file").into());
        }
        Err(error) => return Err(error).with_context(|| format!("could not write {file}")),
    };
    created.write_all(text.as_bytes()).with_context(|| format!("could not write {file}"))?;
    let shown = Path::new(&file).display();
    eprint_line(format_args!("wrote {shown}; run it with `quorate run {shown}`"));
    Ok(Exit::Done)
}

/// Renders a new workflow file. YAML-aware editors fetch the schema from `address`.
fn scaffold(name: &str, address: &str) -> String {
    let address = address.trim_end_matches('/');
    let modeline = format!("# yaml-language-server: $schema={address}/v1/schema/workflow.json\n");
    modeline + &SCAFFOLD.replacen(&format!("name: {NAME}\n"), &format!("name: {name}\n"), 1)
}

#[cfg(test)]
mod tests {
    use quorate_api::spec;

    use super::*;

    #[test]
    fn a_new_file_is_a_workflow_of_its_name_without_a_remark() {
        let text = scaffold("daily-sales", "http://127.0.0.1:8780/");
        assert!(text.starts_with(
            "# yaml-language-server: $schema=http://127.0.0.1:8780/v1/schema/workflow.json\n"
        ));
        let parsed = spec::parse(&text, None).unwrap();
        assert_eq!((parsed.name.as_str(), parsed.warnings), ("daily-sales", Vec::new()));
    }
}
