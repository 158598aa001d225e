//! `import`: converts the definitions of other schedulers to a project.

mod inputs;
mod language;
mod report;
pub(crate) mod results;
mod script;
mod server;
mod waits;
mod write;

use std::io::Write as _;
use std::path::PathBuf;

use indicatif::ProgressBar;
use quorate_expression::Zone;
use quorate_import::{CrontabForm, Importer, Options};

use self::language::Language;
use crate::render::output::print_json;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{namespace, transfer};

/// Arguments of `quorate import`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ImportArgs {
    /// Files, directories, or - for standard input
    #[arg(value_name = "PATH", required_unless_present = "from_url")]
    paths: Vec<PathBuf>,
    /// Directory to write the project to
    #[arg(long, value_name = "DIR", required_unless_present = "results")]
    out: Option<PathBuf>,
    /// Replace files that already exist in DIR
    #[arg(long)]
    force: bool,
    /// Time zone of the old scheduler, for definitions that name none
    #[arg(long, value_name = "ZONE", value_parser = zone)]
    pub(crate) timezone: Option<String>,
    /// DolphinScheduler release that ran the workflows, such as 3.2.1 [default: detected]
    #[arg(long, value_name = "VERSION")]
    dolphinscheduler_version: Option<quorate_import::DolphinVersion>,
    /// Execute PyDolphinScheduler scripts, and import the workflows that they submit
    #[arg(long)]
    run_scripts: bool,
    /// Form of the crontabs [default: detected]
    #[arg(long, value_name = "FORM", value_enum)]
    crontab: Option<Form>,
    /// Read a running DolphinScheduler, with the token in DOLPHINSCHEDULER_TOKEN
    #[arg(long, value_name = "URL")]
    pub(crate) from_url: Option<String>,
    /// Read the DolphinScheduler token from this file instead
    #[arg(long, value_name = "FILE", requires = "from_url")]
    pub(crate) from_token_file: Option<PathBuf>,
    /// Read only this DolphinScheduler project; can be repeated
    #[arg(long, value_name = "NAME", requires = "from_url")]
    pub(crate) project: Vec<String>,
    /// Copy recent results to the imported workflows in the cluster, instead of writing files
    #[arg(long, requires = "from_url", conflicts_with_all = ["out", "paths", "force"])]
    results: bool,
    /// Number of days of results to copy [default: 62]
    #[arg(long, value_name = "N", conflicts_with = "out", value_parser = clap::value_parser!(u64).range(1..=3660))]
    pub(crate) days: Option<u64>,
    /// With --results, fail unless the schedules are offline and all instances have ended
    #[arg(long = "final", conflicts_with = "out")]
    pub(crate) is_final: bool,
    /// Output format of the report
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    format: ReportFormat,
    /// Language of the report in text form [default: that of LC_ALL, LC_MESSAGES or LANG]
    #[arg(long, value_name = "LANGUAGE", value_enum, ignore_case = true)]
    language: Option<Language>,
}

impl ImportArgs {
    fn language(&self) -> Language {
        self.language.unwrap_or_else(Language::of_locale)
    }
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Form {
    /// Without a user column, as `crontab -l` prints it
    User,
    /// With a user column, as in /etc/crontab and /etc/cron.d
    System,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
enum ReportFormat {
    /// The findings of each workflow, and the things to provide
    #[default]
    Text,
    /// One JSON document
    Json,
}

pub(crate) fn zone(text: &str) -> Result<String, String> {
    let unknown = || "use an IANA name, such as Europe/Paris or Asia/Shanghai".to_owned();
    Zone::named(text).map(|_| text.to_owned()).ok_or_else(unknown)
}

/// Writes the project and prints the report. Returns [`Exit::Error`] if an input could not be read
/// or a written workflow is invalid. The other workflows are written all the same.
///
/// # Errors
///
/// Fails if a file would be overwritten or cannot be written, or the server cannot be read.
pub(crate) fn import(global: &Global, args: &ImportArgs) -> anyhow::Result<Exit> {
    let Some(dir) = &args.out else { return results::copy(global, args) };
    let mut options = Options::default();
    options.namespace = namespace::flag(global)?.map(|it| it.to_string());
    options.dolphin_version = args.dolphinscheduler_version;
    options.timezone.clone_from(&args.timezone);
    options.crontab = args.crontab.map(|form| match form {
        Form::User => CrontabForm::User,
        Form::System => CrontabForm::System,
    });
    let mut importer = Importer::new(options);
    if let Some(url) = &args.from_url {
        let (mut server, source) = server::open(global, args, url)?;
        importer
            .add_server(&source, &mut server, &args.project)
            .map_err(|it| server::explain(&source, &it))?;
    }
    let scripts = args.run_scripts.then(|| global.timeout.unwrap_or(server::TIMEOUT_DEFAULT));
    inputs::read(&args.paths, dir, scripts, &mut importer);
    let bar = transfer::counter("converting");
    let project = importer.finish(&mut |done, total| advance(&bar, done, total));
    drop(bar);
    let found = &project.report;
    if !found.workflows.is_empty() {
        write::project(dir, &project.files, args.force)?;
    }
    let mut out = stdout();
    match args.format {
        ReportFormat::Text => report::print(&mut out, found, args.language())?,
        ReportFormat::Json => print_json(&mut out, found)?,
    }
    out.flush()?;
    if found.workflows.is_empty() {
        let hint = "`quorate import` reads DolphinScheduler exports, PyDolphinScheduler YAML, \
            crontabs and dkron jobs";
        return Err(Failure::new(Exit::Error, "found nothing to import").hint(hint).into());
    }
    let dir = dir.display();
    let say = |text: &str| eprint_line(format_args!("{}", args.language().line(text)));
    say(&format!("wrote {dir}; store it with `quorate apply -R -f {dir}`"));
    if args.from_url.is_some() {
        say("then copy recent results with `quorate import --from-url URL --results`");
    }
    Ok(if found.problems.is_empty() && found.summary.invalid == 0 {
        Exit::Done
    } else {
        Exit::Error
    })
}

fn advance(bar: &ProgressBar, done: usize, total: usize) {
    bar.update(|state| {
        state.set_len(total as u64);
        state.set_pos(done as u64);
    });
}
