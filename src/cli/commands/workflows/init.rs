//! `init`: creates a starter workflow file, or a starter project.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_spec::name_of_file;
use quorate_spec::project::PROJECT_FILE;

use crate::render::stdio::eprint_line;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{connect, document, python_file};

/// The template of a new file. [`scaffold`] prepends a line that depends on the current context.
const SCAFFOLD: &str = include_str!("init/scaffold.yaml");

/// The template of a new Python workflow.
const PYTHON_SCAFFOLD: &str = include_str!("init/scaffold.py.txt");

/// The workflow of a new project.
const PROJECT_WORKFLOW: &str = include_str!("init/project.yaml");

/// The other files of a new project: path, mode before the umask, and contents.
const PROJECT_FILES: [(&str, u32, &str); 4] = [
    ("scripts/extract.sh", 0o777, include_str!("init/extract.sh")),
    ("scripts/report.sh", 0o777, include_str!("init/report.sh")),
    (PROJECT_FILE, 0o666, include_str!("init/settings.yaml")),
    (".quorateignore", 0o666, include_str!("init/ignore.txt")),
];

/// The placeholder for the workflow name in the templates.
const NAME: &str = "scaffold";

/// The default workflow name.
const NAME_DEFAULT: &str = "hello";

/// Arguments of `quorate init`.
#[derive(Clone, Debug, clap::Args)]
pub struct InitArgs {
    /// Workflow name, or path of the file to create
    #[arg(value_name = "NAME", default_value = NAME_DEFAULT)]
    name: String,
    /// Create a directory NAME with a workflow, its scripts and a project file
    #[arg(long)]
    project: bool,
    /// Write a Python flow, NAME.quorate.py, instead of YAML
    #[arg(long, conflicts_with = "project")]
    python: bool,
}

/// Writes a runnable workflow file. Never overwrites an existing file.
///
/// # Errors
///
/// Fails if the name is invalid, or if the file already exists or cannot be written.
pub(crate) fn init(global: &Global, args: &InitArgs) -> anyhow::Result<Exit> {
    let file = if args.project {
        let dir = Path::new(&args.name);
        // For `.`, the name is that of the current directory.
        let absolute = std::path::absolute(dir)?;
        let name = absolute.file_name().unwrap_or_default().to_string_lossy();
        dir.join(format!("{name}.quorate.yaml")).to_string_lossy().into_owned()
    } else if args.python {
        let stem = args.name.strip_suffix(".py").unwrap_or(&args.name);
        format!("{}.quorate.py", stem.strip_suffix(".quorate").unwrap_or(stem))
    } else if document::is_file(&args.name) {
        args.name.clone()
    } else {
        format!("{}.quorate.yaml", args.name)
    };
    let python_stem =
        file.strip_suffix(".py").filter(|_| python_file::is_workflow(Path::new(&file)));
    let Some(name) = name_of_file(python_stem.unwrap_or(&file)) else {
        let failure =
            Failure::new(Exit::Usage, format!("cannot derive a valid workflow name from {file:?}"));
        return Err(failure
            .hint("use a name such as daily-sales: quorate init daily-sales")
            .into());
    };
    let template = if args.project { PROJECT_WORKFLOW } else { SCAFFOLD };
    let addresses = connect::addresses(global)?;
    let text = if python_stem.is_some() {
        PYTHON_SCAFFOLD.replace(NAME, &name)
    } else {
        scaffold(template, &name, addresses.first().map_or("", String::as_str))
    };
    let mut files = vec![(PathBuf::from(&file), 0o666, text.as_str())];
    let dir = Path::new(&args.name);
    if args.project {
        files.extend(PROJECT_FILES.map(|(path, mode, text)| (dir.join(path), mode, text)));
    }
    if let Some((path, ..)) = files.iter().find(|(path, ..)| path.symlink_metadata().is_ok()) {
        let failure = Failure::new(Exit::Conflict, format!("{} already exists", path.display()));
        return Err(failure.hint("choose another name, or remove the file").into());
    }
    if args.project {
        let created = std::fs::create_dir_all(dir.join("scripts"));
        created.with_context(|| format!("could not create {}", dir.display()))?;
    }
    for (path, mode, text) in &files {
        let created = OpenOptions::new().write(true).create_new(true).mode(*mode).open(path);
        created
            .and_then(|mut created| created.write_all(text.as_bytes()))
            .with_context(|| format!("could not write {}", path.display()))?;
    }
    let written: Vec<_> = files.iter().map(|(path, ..)| path.to_string_lossy()).collect();
    let next = match (crate::session::IS_CLIENT_ONLY, args.project) {
        (false, _) => format!("run it with `quorate run {file}`"),
        (true, false) => format!("run it with `quorate submit {file} --wait`"),
        (true, true) => format!("deploy it with `quorate apply {}`", dir.display()),
    };
    eprint_line(format_args!("wrote {}; {next}", written.join(", ")));
    Ok(Exit::Done)
}

/// Renders a new workflow file. YAML-aware editors fetch the schema from `address`.
fn scaffold(template: &str, name: &str, address: &str) -> String {
    let address = address.trim_end_matches('/');
    let modeline = format!("# yaml-language-server: $schema={address}/v1/schema/workflow.json\n");
    modeline + &template.replacen(&format!("name: {NAME}\n"), &format!("name: {name}\n"), 1)
}

#[cfg(test)]
mod tests {
    use quorate_spec as spec;

    use super::*;

    #[test]
    fn a_new_file_is_a_workflow_of_its_name_without_a_remark() {
        let text = scaffold(SCAFFOLD, "daily-sales", "http://127.0.0.1:8780/");
        assert!(text.starts_with(
            "# yaml-language-server: $schema=http://127.0.0.1:8780/v1/schema/workflow.json\n"
        ));
        let parsed = spec::parse(&text, None).unwrap();
        assert_eq!((parsed.name.as_str(), parsed.warnings), ("daily-sales", Vec::new()));
    }
}
