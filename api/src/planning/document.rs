//! Parsing of workflow files in request bodies.

use std::sync::Arc;

use quorate_model::workflow::Definition;
use quorate_model::{BundleId, Feature, Name, Namespace, Settings};
use quorate_spec::project::{self, DeclaredFile, MISSING_BUNDLE, Origin, ProjectFiles, layout};
use quorate_spec::{AcceptedWarnings, Diagnostic, Parsed, Severity, Warning};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::time::now;
use quorate_wire::view::{ValidationResult, forecast};

use super::issue::refused;
use super::safeguard::script_error;
use crate::server::bundle::OpenBundle;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::WriteRequest;

/// Upcoming times shown per schedule: enough to check what a pattern means.
const FORECAST: usize = 3;

/// A valid workflow file.
#[derive(Clone, Debug)]
pub(crate) struct Document {
    pub(crate) name: Name,
    pub(crate) definition: Definition,
    pub(crate) warnings: Vec<ValidationIssue>,
}

/// A valid workflow file, or all of its errors and warnings.
pub(crate) type Read = Result<Document, Vec<Diagnostic>>;

impl Document {
    /// Parses the body as a workflow file, and fails if it is invalid.
    pub(crate) async fn of(
        write: &WriteRequest,
        default_name: Option<String>,
        bundle: Option<BundleId>,
    ) -> Result<Self, ApiError> {
        Self::parse(write, default_name, bundle).await?.map_err(refused)?.with_files()
    }

    /// Fails if the workflow needs project files and the request named no bundle.
    pub(crate) fn with_files(self) -> Result<Self, ApiError> {
        if self.definition.bundle.0 != Some(MISSING_BUNDLE) {
            return Ok(self);
        }
        let message = "this workflow needs project files, but the request has none; deploy it with \
                       `quorate apply`, or upload a bundle and pass its ID as `bundle`";
        let declared = project::declared_files(&self.definition.source);
        let first = declared.first().map(|file| file.error(message));
        let errors = first.into_iter().map(ValidationIssue::from).collect();
        Err(ApiError::new(Code::Validation, message).with_errors(errors))
    }

    /// Parses the body as a workflow file, and returns the diagnostics if it is invalid.
    pub(crate) async fn parse(
        write: &WriteRequest,
        default_name: Option<String>,
        bundle: Option<BundleId>,
    ) -> Result<Read, ApiError> {
        // YAML is a superset of JSON, so one parser reads both. The content type is still checked.
        write.format()?;
        Self::read(write, write.text()?.into_owned(), default_name, bundle).await
    }

    /// Parses a workflow file on a blocking thread, because a large file takes a while.
    pub(crate) async fn read(
        write: &WriteRequest,
        text: String,
        default_name: Option<String>,
        bundle: Option<BundleId>,
    ) -> Result<Read, ApiError> {
        let caller = &write.context.caller;
        let (namespace, default_name) = match default_name.as_deref().map(Name::parse_full) {
            Some(Ok(name)) => {
                (caller.resolve(&name).namespace(), Some(name.local_str().to_owned()))
            }
            Some(Err(_)) | None => (caller.namespace().clone(), default_name),
        };
        // Even the errors about a file depend on the settings of its namespace.
        caller.check_role(namespace.as_str())?;
        let (app, bundle) = (Arc::clone(&write.context.app), open_bundle(write, bundle).await?);
        blocking(move || {
            Self::compile(&app, &text, (&namespace, default_name.as_deref()), bundle.as_ref())
        })
        .await
    }

    /// Compiles a workflow file with its project files. Blocks.
    pub(crate) fn compile(
        app: &AppState,
        text: &str,
        (namespace, default_name): (&Namespace, Option<&str>),
        bundle: Option<&OpenBundle>,
    ) -> Read {
        let files = bundle.map(|bundle| (bundle.id, bundle as &dyn ProjectFiles));
        let Parsed { name, mut definition, mut warnings } =
            project::compile(text, default_name, files)?;
        let name = namespace.resolve(&name.local());
        definition.place_in(namespace);
        let renames = app.with_state(|state| Arc::clone(state.renames()));
        definition = renames.follow(&name, &definition).unwrap_or(definition);
        app.with_state(|state| super::assets::prepare(state, &name, &mut definition));
        let differences = super::conversion::differences(app, &name, &definition);
        if !differences.is_empty() {
            return Err(differences);
        }
        if !app.with_state(|state| state.has(Feature::Completion)) {
            definition.omit_safe_defaults();
        }
        super::conversion::keep_unchanged(app, &name, &mut definition);
        if let Some(error) = script_error(app, &definition) {
            warnings.insert(0, error);
            return Err(warnings);
        }
        let mut unpacked = bundle.map(|it| unpacked_files(&definition, it)).unwrap_or_default();
        if !unpacked.is_empty() {
            AcceptedWarnings::of(text).remove_from(&mut unpacked);
        }
        warnings.append(&mut unpacked);
        if warnings.iter().any(Diagnostic::is_mistake) {
            return Err(warnings);
        }
        let warnings = warnings.into_iter().map(ValidationIssue::from).collect();
        Ok(Self { name, definition, warnings })
    }
}

/// Opens the bundle that a request names, if the caller may read it.
pub(crate) async fn open_bundle(
    write: &WriteRequest,
    bundle: Option<BundleId>,
) -> Result<Option<OpenBundle>, ApiError> {
    let (app, Some(id)) = (&write.context.app, bundle) else { return Ok(None) };
    // The bundle may just have been uploaded through another node.
    if app.with_state(|state| !state.bundles().contains_key(&id)) {
        app.backend.catch_up().await?;
    }
    write.context.caller.check_bundle(app, id, false).await?;
    app.bundles.open(&*app.backend, id).await.map(Some)
}

/// Compiles or hashes workflows on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        ApiError::new(Code::Internal, format!("cannot parse the workflow file: {error}"))
    })
}

/// Reports the entries of `files` that the bundle lacks. Globs are not checked.
fn unpacked_files(definition: &Definition, bundle: &OpenBundle) -> Vec<Diagnostic> {
    let (source, folder) = (&definition.source, definition.folder.as_deref().unwrap_or_default());
    let is_missing = |file: &&DeclaredFile| {
        let path = layout::in_bundle(folder, &file.pattern);
        let is_literal = path != "." && !file.pattern.contains(['*', '?', '[', '{', '!']);
        matches!(file.origin, Origin::Files) && is_literal && !bundle.contains(&path)
    };
    let warn = |file: &DeclaredFile| {
        let message = format!(
            "{} is not among the uploaded project files; deploy the project with `quorate apply`",
            file.pattern
        );
        file.remark(Warning::FileNotUploaded, message)
    };
    project::declared_files(source).iter().filter(is_missing).map(warn).collect()
}

/// Builds the validation result for a workflow file.
pub(crate) fn validity(read: Read, calendars: &Settings) -> ValidationResult {
    match read {
        Ok(Document { name, definition, warnings }) => ValidationResult {
            valid: true,
            name: Some(name),
            tasks: Some(definition.tasks.len()),
            schedules: forecast(&definition, calendars, now(), FORECAST),
            graph: None,
            errors: Vec::new(),
            warnings,
        },
        Err(found) => {
            let (errors, warnings): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|found| found.severity == Severity::Error);
            ValidationResult {
                valid: false,
                name: None,
                tasks: None,
                schedules: Vec::new(),
                graph: None,
                errors: errors.into_iter().map(ValidationIssue::from).collect(),
                warnings: warnings.into_iter().map(ValidationIssue::from).collect(),
            }
        }
    }
}
