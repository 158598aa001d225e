//! `connection`: manages named connections.

use std::io::Write as _;
use std::time::Duration;

use quorate_client::Client;
use quorate_model::{Name, WorkflowPattern};
use quorate_spec::connection::{Parts, service};
use quorate_wire::page::Page;
use quorate_wire::request::{ConnectionAccess, TestConnectionRequest};
use quorate_wire::view::{Connection, ConnectionView, RunState};

use super::secret::prompt_secret;
use super::setting::version;
use super::token::patterns;
use crate::render::output::{Cell, Item, OutputArgs, print_field, print_id, print_list, print_one};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, eprint_note, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::executor::block_on;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// How long `test` waits. The test run has a shorter timeout of its own.
const TEST_TIME_MAX: Duration = Duration::from_secs(150);

/// How many workflows a row of the list names.
const USERS_SHOWN_MAX: usize = 3;

/// Subcommands of `quorate connection`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ConnectionVerb {
    /// Create or replace a connection
    Set(Box<SetArgs>),
    /// Show a connection and the workflows that use it
    Get {
        /// Connection name
        name: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// List connections, without their credentials
    Ls(OutputArgs),
    /// Test a connection on a worker
    Test {
        /// Connection name
        name: String,
        /// Label that the worker must have (repeatable)
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        runs_on: Vec<(String, String)>,
        /// Named environment, for example one that sets JAVA_HOME
        #[arg(long, value_name = "NAME")]
        environment: Option<String>,
    },
    /// Delete connections
    Rm {
        /// Connection names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Delete a connection even if a workflow uses it
        #[arg(long)]
        force: bool,
    },
}

/// Arguments of `quorate connection set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetArgs {
    /// Connection name
    name: String,
    /// URL of a database, web service, SSH host or S3 bucket, or - to read it from standard input
    url: String,
    /// User name, if the URL has none
    #[arg(long)]
    user: Option<String>,
    /// Read the password, token or private key from standard input or a hidden prompt
    #[arg(long, group = "password")]
    password_stdin: bool,
    /// Take the password from this secret
    #[arg(long, value_name = "NAME", group = "password")]
    secret: Option<String>,
    /// Remove the stored password
    #[arg(long, group = "password")]
    no_password: bool,
    /// File with further settings, which are encrypted, for tasks with `api_access`
    #[arg(long, value_name = "FILE")]
    extra_file: Option<std::path::PathBuf>,
    /// File or folder of a JDBC driver, on the worker or in the project (repeatable)
    #[arg(long = "jar", value_name = "PATH")]
    jars: Vec<String>,
    /// Class of a JDBC driver that does not register itself
    #[arg(long, value_name = "CLASS")]
    driver: Option<String>,
    /// Kerberos principal for which each attempt gets a ticket, such as etl@EXAMPLE.COM
    #[arg(long, value_name = "NAME", requires = "keytab")]
    principal: Option<String>,
    /// Keytab of that principal, on the worker or in the project
    #[arg(long, value_name = "PATH", requires = "principal")]
    keytab: Option<String>,
    /// Setting that the URL cannot express, such as header=X-Api-Key (repeatable)
    #[arg(long = "option", value_name = "KEY=VALUE", value_parser = pair)]
    options: Vec<(String, String)>,
    /// Allow only a workflow name or a prefix such as 'sales-*' (repeatable) [default: keep the
    /// current limit]
    #[arg(long = "workflow", value_name = "PATTERN")]
    workflows: Vec<WorkflowPattern>,
    /// Remove the limit, so that every workflow can use the connection
    #[arg(long, conflicts_with = "workflows")]
    all_workflows: bool,
    #[command(flatten)]
    output: OutputArgs,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Rejects an invalid name without quoting it or sending it to the server: it may be the URL.
fn checked(name: &str) -> Result<&str, Failure> {
    Name::parse_full(name).map(|_| name).map_err(|_| {
        Failure::new(Exit::Usage, "invalid connection name: use letters, digits, '.', '_' or '-'")
            .hint("a URL gets its name with `quorate connection set NAME URL`")
    })
}

/// Runs a `connection` subcommand.
///
/// # Errors
///
/// If the connection does not exist or fails its test, or the cluster rejects the change.
pub(crate) fn connection(global: &Global, verb: ConnectionVerb) -> anyhow::Result<Exit> {
    match verb {
        ConnectionVerb::Set(args) => set(global, *args),
        ConnectionVerb::Get { name, output } => block_on(async {
            let name = checked(&name)?;
            print(&connect::client(global).await?.connection(name).await?, &output)
        }),
        ConnectionVerb::Ls(output) => block_on(async {
            let page = Page::whole(connect::client(global).await?.connections().await?);
            let mut out = stdout();
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
            out.flush()?;
            Ok(Exit::Done)
        }),
        ConnectionVerb::Test { name, runs_on, environment } => block_on(async {
            let (name, runs_on) = (checked(&name)?, runs_on.into_iter().collect());
            let options = TestConnectionRequest { runs_on, environment };
            test(&connect::client(global).await?, name, &options).await
        }),
        ConnectionVerb::Rm { names, force } => block_on(async {
            let client = connect::client(global).await?;
            for name in &names {
                client.delete_connection(checked(name)?, force).await?;
            }
            Ok(Exit::Done)
        }),
    }
}

fn set(global: &Global, args: SetArgs) -> anyhow::Result<Exit> {
    let SetArgs { name, mut url, user, secret, jars, driver, options, workflows, output, .. } =
        args;
    let name = checked(&name)?;
    let extra = args.extra_file.map(crate::session::text_file::read).transpose()?;
    let mut password = args.no_password.then(String::new);
    // Prompt before connecting, so that no timeout runs while the user types.
    if url == "-" && args.password_stdin {
        let message = "standard input can hold the URL or the password, but not both";
        return Err(Failure::new(Exit::Usage, message).into());
    } else if url == "-" {
        url = prompt_secret(&format!("URL for {name}"), &format!("connection set {name} -"))?;
    } else if args.password_stdin {
        let command = format!("connection set {name} URL --password-stdin");
        password = Some(prompt_secret(&format!("password for {name}"), &command)?);
    }
    let workflows = (args.all_workflows || !workflows.is_empty()).then_some(workflows);
    let kerberos = [("principal", args.principal), ("keytab", args.keytab)].into_iter();
    let kerberos = kerberos.filter_map(|(key, value)| Some((key.to_owned(), value?)));
    let options = options.into_iter().chain(kerberos).collect();
    let given = Connection { url, user, secret, jars, driver, options };
    block_on(async {
        let access = ConnectionAccess { password, extra, workflows };
        let put = connect::client(global).await?.put_connection(name, &given, &access).await?;
        let url = given.url.trim().to_ascii_lowercase();
        let scheme = Parts::of(&url).scheme;
        let is_mail = matches!(scheme, "smtp" | "smtps");
        if service(&url).is_none() && !is_mail && !given.options.contains_key("principal") {
            eprint_note(format_args!(
                "no task kind takes a {scheme}: URL, so only scripts can use it"
            ));
        }
        print_id(&mut stdout(), &output, "connection", &name, &put)?;
        Ok(Exit::Done)
    })
}

async fn test(
    client: &Client,
    name: &str,
    options: &TestConnectionRequest,
) -> anyhow::Result<Exit> {
    let id = client.test_connection(name, options).await?.id;
    let run = client.wait(id, TEST_TIME_MAX).await?;
    let task = client.task(id, "test").await?;
    let (attempt, mut place) = (task.attempts.last(), String::new());
    if let Some(attempt) = attempt
        && let Ok(worker) = client.worker(attempt.worker).await
    {
        place = format!(" on worker {}", worker.name);
    }
    if run.state == RunState::Succeeded {
        eprint_line(format_args!("connection {name} passed the test{place}"));
        return Ok(Exit::Done);
    }
    let cause = attempt.and_then(|it| it.reason.as_deref().or(it.error.as_deref()));
    let cause = cause.or(task.note.as_deref()).unwrap_or("the test did not finish");
    let cause = cause.trim_start_matches("quorate: ");
    let failure =
        Failure::new(Exit::Error, format!("connection {name} failed the test{place}: {cause}"));
    Err(failure.hint(format!("for details, run `quorate why {id}`")).into())
}

fn print(found: &ConnectionView, output: &OutputArgs) -> anyhow::Result<Exit> {
    let (mut out, setting) = (stdout(), &found.connection);
    if output.is_human_readable() {
        let Connection { url, user, jars, driver, options, .. } = setting.content.clone();
        let mut fields =
            vec![("Connection", format!("{} v{}", setting.name, setting.version)), ("URL", url)];
        fields.extend(user.map(|user| ("User", user)));
        fields.push(("Password", found.password_source()));
        fields.extend(jars.into_iter().map(|jar| ("Jar", jar)));
        fields.extend(driver.map(|driver| ("Driver", driver)));
        fields.extend(options.iter().map(|(key, value)| ("Option", format!("{key}={value}"))));
        fields.extend(setting.workflows.iter().map(|pattern| ("Limited to", pattern.to_string())));
        fields.extend((found.used_by_total > 0).then(|| ("Used by", found.users(usize::MAX))));
        fields.iter().try_for_each(|(name, value)| print_field(&mut out, 12, name, value))?;
    } else {
        print_one(&mut out, output, found, now_ms())?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

impl Item for ConnectionView {
    const KIND: &'static str = "connection";
    const HEADINGS: &'static [&'static str] =
        &["CONNECTION", "URL", "USER", "PASSWORD", "USED BY", "WORKFLOWS", "VERSION", "UPDATED"];
    const WIDE: usize = 3;

    fn id(&self) -> String {
        self.connection.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let setting = &self.connection;
        vec![
            self.id().into(),
            setting.content.url.clone().into(),
            Cell::maybe(setting.content.user.as_ref()),
            self.password_source().into(),
            Cell::maybe((self.used_by_total > 0).then(|| self.users(USERS_SHOWN_MAX))),
            patterns(&setting.workflows),
            version(setting),
            age(setting.updated_at, now_ms),
        ]
    }
}
