//! `airflow import`, and the variables and connections that DAG files may read while they load.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_client::Client;
use quorate_model::plan::SECRET_VARIABLE_PREFIX;
use quorate_model::{Endpoint, Name};
use quorate_spec::Warning;
use quorate_spec::connection::{EXTRA_BYTES_MAX, separate};
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::request::ConnectionAccess;
use quorate_wire::view::{Connection, ConnectionView, Content, Secret, Variable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::past::{self, PastArgs};
use crate::commands::workflows::settings::Declarations;
use crate::render::stdio::{eprint_line, eprint_note, eprint_warning, stdout};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::selection::Selection;
use crate::session::{connect, python, text_file};

/// The options that name Airflow's export files.
#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// File from `airflow variables export`
    #[arg(long, value_name = "FILE")]
    variables: Option<PathBuf>,
    /// File from `airflow connections export`: .json, .yaml or .env
    #[arg(long, value_name = "FILE")]
    connections: Option<PathBuf>,
    /// File from `airflow pools export`
    #[arg(long, value_name = "FILE")]
    pools: Option<PathBuf>,
}

/// The export files from which `apply` takes the values that it may not read from the cluster.
#[derive(Debug, clap::Args)]
pub(super) struct SecretArgs {
    /// File from `airflow variables export`, for the secrets that DAG files read while they load
    #[arg(long, value_name = "FILE")]
    variables: Option<PathBuf>,
    /// File from `airflow connections export`, for the connections that they read while they load
    #[arg(long, value_name = "FILE")]
    connections: Option<PathBuf>,
}

impl SecretArgs {
    /// Fails if an export would be uploaded with the DAGs.
    pub(super) fn check_unshipped(&self, files: &Selection) -> anyhow::Result<()> {
        for export in [&self.variables, &self.connections].into_iter().flatten() {
            let real = export.canonicalize().unwrap_or_default();
            if files.files.values().any(|file| file.source == real) {
                let path = export.display();
                let line = format!("{path} would be uploaded; move it out of the folder");
                crate::session::accepted::refuse(Warning::ShippedCredentials, line)?;
            }
        }
        Ok(())
    }

    pub(super) fn read(&self, interpreter: &Path) -> anyhow::Result<Exports> {
        let (variables, connections) = (self.variables.clone(), self.connections.clone());
        ExportArgs { variables, connections, pools: None }.read(interpreter)
    }
}

/// Arguments of `quorate airflow import`.
#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    #[command(flatten)]
    files: ExportArgs,
    #[command(flatten)]
    past: PastArgs,
    /// Replace the settings that exist already [default: keep them]
    #[arg(long)]
    overwrite: bool,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Local Python; a YAML file needs PyYAML [default: QUORATE_PYTHON, or the virtual environment's]
    #[arg(long, value_name = "PROGRAM")]
    python: Option<PathBuf>,
}

/// The contents of export files by stored name, from `quorate/_airflow/exports.py`.
#[derive(Default, Serialize, Deserialize)]
pub struct Exports {
    variables: BTreeMap<Name, ExportedVariable>,
    connections: BTreeMap<Name, ExportedConnection>,
    pools: BTreeMap<Name, u32>,
    notes: Vec<String>,
    errors: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct ExportedVariable {
    value: String,
    /// The value as a secret holds it.
    padded: String,
    is_sensitive: bool,
}

/// An empty `password` or `extra` removes the stored one.
#[derive(Serialize, Deserialize)]
struct ExportedConnection {
    url: String,
    user: Option<String>,
    password: String,
    extra: String,
}

impl ExportedConnection {
    fn check(&self) -> Result<(), String> {
        if self.extra.len() > EXTRA_BYTES_MAX {
            return Err(format!("its extra settings exceed the limit of {EXTRA_BYTES_MAX} bytes"));
        }
        let endpoint =
            Endpoint { url: self.url.clone(), user: self.user.clone(), ..Endpoint::default() };
        separate(endpoint, Some(self.password.clone()).filter(|it| !it.is_empty())).map(drop)
    }
}

impl ExportArgs {
    fn files(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        let all = [
            ("variables", &self.variables),
            ("connections", &self.connections),
            ("pools", &self.pools),
        ];
        all.into_iter().filter_map(|(kind, file)| Some((kind, file.as_ref()?)))
    }

    /// Reads and checks all files.
    pub(super) fn read(&self, interpreter: &Path) -> anyhow::Result<Exports> {
        let mut files = BTreeMap::new();
        for (kind, file) in self.files() {
            files.insert(kind, (file.to_string_lossy(), text_file::read(file)?));
        }
        if files.is_empty() {
            return Ok(Exports::default());
        }
        // The texts hold passwords, so their file has no name.
        let mut input = tempfile::tempfile()?;
        input.write_all(&serde_json::to_vec(&files)?)?;
        input.rewind()?;
        let mut exports: Exports = python::run_with(
            interpreter,
            "quorate._airflow.exports",
            Path::new("-"),
            input.into(),
        )?;
        for (name, connection) in &exports.connections {
            let refused = connection.check().err();
            exports.errors.extend(refused.map(|reason| format!("connection {name}: {reason}")));
        }
        if exports.errors.is_empty() {
            return Ok(exports);
        }
        for error in &exports.errors {
            eprint_line(format_args!("{error}"));
        }
        Err(Failure::new(Exit::Error, "nothing was imported, because of the errors above").into())
    }
}

impl Exports {
    /// Overrides a variable for a temporary node, which has no viewers to hide it from.
    pub(super) fn set_variable(&mut self, name: Name, value: &str) {
        let (value, padded) = (value.to_owned(), value.to_owned());
        self.variables.insert(name, ExportedVariable { value, padded, is_sensitive: false });
    }

    /// Names the declared settings that the files replace. They may be those of a test target.
    pub(super) fn warn_about_overrides(&self, declared: &Declarations) {
        let variables = self.variables.keys().map(|name| ("variable", name));
        let all = variables.chain(self.connections.keys().map(|name| ("connection", name)));
        let replaced = all.filter(|(kind, name)| declared.has(kind, name));
        let names: Vec<_> = replaced.map(|(kind, name)| format!("{kind} {name}")).collect();
        if !names.is_empty() {
            eprint_warning(
                Warning::AirflowOverriddenSetting,
                format_args!(
                    "the exports replace these settings of the project file: {}; to use the \
                     project's, remove them from the exports",
                    names.join(", ")
                ),
            );
        }
    }

    /// Returns the declared variables that the files do not override.
    pub(super) fn over(&self, mut declared: BTreeMap<Name, Value>) -> BTreeMap<Name, Value> {
        declared.retain(|name, _| !self.variables.contains_key(name));
        declared
    }

    /// Returns the input of `Snapshot` in `quorate/_airflow/settings.py`.
    pub(super) fn snapshot(&self) -> Value {
        json!({"variables": self.variables, "connections": self.connections, "pools": self.pools})
    }

    /// Creates or replaces all settings.
    ///
    /// # Errors
    ///
    /// Fails at the first setting that the cluster rejects.
    pub async fn store(&self, client: &Client) -> anyhow::Result<()> {
        let failed = |kind: &str, name: &Name| format!("could not store {kind} {name}");
        for (name, ExportedConnection { url, user, password, extra }) in &self.connections {
            let given =
                Connection { url: url.clone(), user: user.clone(), ..Connection::default() };
            let (password, extra) = (Some(password.clone()), Some(extra.clone()));
            let access = ConnectionAccess { password, extra, workflows: None };
            let put = client.put_connection(name.as_str(), &given, &access).await;
            put.with_context(|| failed("connection", name))?;
        }
        let (plain, secrets) = (names::<Variable>(client).await?, names::<Secret>(client).await?);
        for (name, variable) in &self.variables {
            let secret = format!("{SECRET_VARIABLE_PREFIX}{name}");
            let is_encrypted = variable.is_sensitive || secrets.contains(&secret);
            let put = if is_encrypted {
                client.put_secret(&secret, &variable.padded, None).await
            } else {
                client.put_variable(name.as_str(), &json!(variable.value), None).await
            };
            put.with_context(|| failed("variable", name))?;
            if is_encrypted && plain.contains(name.as_str()) {
                client.delete_setting::<Variable>(name.as_str(), true).await?;
            }
        }
        for (name, slots) in &self.pools {
            client.set_pool(name.as_str(), *slots).await.with_context(|| failed("pool", name))?;
        }
        Ok(())
    }
}

async fn names<T: Content>(client: &Client) -> anyhow::Result<BTreeSet<String>> {
    Ok(client.settings::<T>().await?.iter().map(|it| it.name.local_str().to_owned()).collect())
}

/// Stores the settings of Airflow's export files in the namespace.
///
/// # Errors
///
/// Fails before any change if a file is invalid, and later if the cluster rejects a setting.
pub async fn import(global: &Global, args: ImportArgs) -> anyhow::Result<Exit> {
    if args.files.files().next().is_none() && !args.past.results {
        let failure = Failure::new(Exit::Usage, "no file to import");
        return Err(failure.hint("pass --variables, --connections, --pools or --results").into());
    }
    let interpreter = args.python.clone().unwrap_or_else(|| python::interpreter(Path::new(".")));
    let mut exports = args.files.read(&interpreter)?;
    let client = connect::client(global).await?;
    let (mut variables, secrets) =
        (names::<Variable>(&client).await?, names::<Secret>(&client).await?);
    variables.extend(
        secrets.iter().filter_map(|it| it.strip_prefix(SECRET_VARIABLE_PREFIX)).map(str::to_owned),
    );
    let connections = names::<Connection>(&client).await?;
    let pools: BTreeSet<String> =
        client.pools().await?.iter().map(|it| it.name.local_str().to_owned()).collect();
    let (mut report, suffix) = (Vec::new(), if args.dry_run { " (dry run)" } else { "" });
    let mut is_stored = |kind: &str, name: &Name, existing: &BTreeSet<String>| {
        let is_new = !existing.contains(name.as_str());
        let change = match (is_new, args.overwrite) {
            (true, _) => "created",
            (false, true) => "replaced",
            (false, false) => "kept; pass --overwrite to replace it",
        };
        report.push(format!("{kind}/{name} {change}{suffix}\n"));
        is_new || args.overwrite
    };
    exports.connections.retain(|name, _| is_stored("connection", name, &connections));
    exports.variables.retain(|name, _| is_stored("variable", name, &variables));
    exports.pools.retain(|name, _| is_stored("pool", name, &pools));
    if !args.dry_run {
        exports
            .store(&client)
            .await
            .context("the import is incomplete; fix the cause and repeat it")?;
    }
    for note in &exports.notes {
        eprint_note(format_args!("{note}"));
    }
    let mut out = stdout();
    out.write_all(report.concat().as_bytes())?;
    out.flush()?;
    drop(out);
    if args.past.results {
        let copy = past::copy(&client, &args.past, &interpreter, args.dry_run, args.overwrite);
        return Box::pin(copy).await;
    }
    Ok(Exit::Done)
}

/// Like [`Exports::snapshot`], for a namespace. A setting that only tasks may read is `null`.
pub(super) async fn snapshot(client: &Client) -> anyhow::Result<Value> {
    let readable = |view: &ConnectionView| {
        let content = &view.connection.content;
        json!((!view.has_credentials && content.secret.is_none()).then_some(content))
    };
    let mut all = json!({"variables": {}, "secrets": {}, "connections": {}});
    for share in client.shares().await?.iter().filter(|it| !it.name.is_in(client.namespace())) {
        let (owner, name) =
            (client.clone().with_namespace(share.name.namespace()), share.name.local_str());
        let found = match share.kind.as_str() {
            "variable" => owner.setting::<Variable>(name).await.map(|it| json!(it.content)),
            "connection" => owner.connection(name).await.map(|it| readable(&it)),
            _ => Ok(Value::Null),
        };
        all[format!("{}s", share.kind)][name] = match found {
            Err(error) if matches!(error.status(), Some(403 | 404)) => Value::Null,
            found => found?,
        };
    }
    for variable in client.settings::<Variable>().await? {
        all["variables"][variable.name.local_str()] = json!(variable.content);
    }
    for name in names::<Secret>(client).await? {
        all["secrets"][name] = Value::Null;
    }
    for view in client.connections().await? {
        all["connections"][view.connection.name.local_str()] = readable(&view);
    }
    for pool in client.pools().await? {
        all["pools"][pool.name.local_str()] = Value::Null;
    }
    let mut token = None;
    loop {
        let page = client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
        for workflow in page.items.iter().filter(|it| it.name.is_in(client.namespace())) {
            all["workflows"][workflow.name.local_str()] = json!(workflow.labels);
            all["outlets"][workflow.name.local_str()] = json!(workflow.outlets);
        }
        token = page.next_page_token;
        if token.is_none() {
            return Ok(all);
        }
    }
}
