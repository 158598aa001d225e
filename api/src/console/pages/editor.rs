//! The workflow editor. It validates as the user types and detects concurrent edits.
//!
//! The page is a form with a textarea. The scripts in `api/ui/editor` turn it into a visual editor.

use askama::Template;
use axum::http::{Method, header};
use quorate_model::{BundleId, LogIndex, Name, VersionTag};
use quorate_wire::error::{Code, Problem};
use quorate_wire::view::{Put, ValidationResult, WorkflowView};

use super::python;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::picture::{self, Picture};
use crate::server::request::Path;

/// The value of the button that validates without saving.
const CHECK: &str = "check";

/// The runnable example that a new workflow starts from.
const DRAFT: &str = "\
name: hello
params:
  who: world
tasks:
  - id: greet
    run: echo \"Hello, $WHO\"
    env: {WHO: \"${{ params.who }}\"}
  - id: wave
    needs: greet
    run: echo \"Bye\"
";

/// The content of the editor's form.
#[derive(Default)]
struct Edit {
    /// The version that the edit is based on.
    began: VersionTag,
    /// The project files of the version that was opened. The editor cannot change them.
    bundle: Option<BundleId>,
    source: String,
    /// Whether the source came from the form, and so may have unsaved changes.
    is_submitted: bool,
}

impl Edit {
    fn of(form: &Form) -> Self {
        let version = form.one("version").parse().unwrap_or(0);
        let began = VersionTag { version, index: form.one("index").parse().ok().map(LogIndex) };
        // Browsers do not keep line endings, so the form has a field for those of the stored file.
        let source = form.one("source").to_owned();
        let has_crlf = form.one("endings") == "crlf";
        let source = if has_crlf { source.replace('\n', "\r\n") } else { source };
        Self { began, bundle: form.one("bundle").parse().ok(), source, is_submitted: true }
    }

    /// Whether most lines end in CRLF.
    fn has_crlf(&self) -> bool {
        2 * self.source.matches("\r\n").count() > self.source.matches('\n').count()
    }
}

#[derive(Template)]
#[template(path = "editor.html")]
struct EditorPage<'a> {
    context: &'a PageContext,
    /// `None` for a new workflow.
    name: Option<&'a Name>,
    edit: Edit,
    findings: Findings,
    problem: Option<Box<Problem>>,
}

impl EditorPage<'_> {
    fn may_save(&self) -> bool {
        self.name.map_or_else(|| self.context.may("/new"), |name| self.context.may_edit(name))
    }
}

/// The validation results and graph preview of a workflow file.
#[derive(Template)]
#[template(path = "findings.html")]
struct Findings {
    validity: ValidationResult,
    picture: Option<Picture>,
}

impl askama::filters::HtmlSafe for Findings {}

impl Findings {
    async fn of(
        context: &PageContext,
        name: Option<&Name>,
        edit: &Edit,
        wants_picture: bool,
    ) -> Result<Self, PageError> {
        let (bundle, source) = (edit.bundle, edit.source.as_str());
        let query =
            [name.map(|name| format!("name={name}")), bundle.map(|id| format!("bundle={id}"))];
        let query: Vec<String> = query.into_iter().flatten().collect();
        let path = format!("/v1/workflows/validate?{}", query.join("&"));
        let api = &context.console.api;
        let validity: ValidationResult = api.send_file(Method::POST, &path, &[], source).await?;
        let parsed = if validity.valid && wants_picture {
            quorate_spec::parse(source, name.map(Name::local_str))
        } else {
            Err(Vec::new())
        };
        let tasks = parsed.map(|parsed| WorkflowView::draft(&parsed).tasks).unwrap_or_default();
        let picture = picture::of_draft(context, &tasks).await?;
        Ok(Self { validity, picture })
    }
}

/// `GET /new`.
pub(crate) async fn blank(context: PageContext) -> PageResult {
    let edit = Edit { source: DRAFT.to_owned(), ..Edit::default() };
    render_editor(&context, None, edit, None).await
}

/// `GET /workflows/{name}/edit`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    if let Some(source) = python::source(&context, &workflow).await? {
        return python::page(&context, &workflow, source);
    }
    let (began, bundle) = (tag(&workflow), workflow.bundle);
    let edit = Edit { began, bundle, source: workflow.source, is_submitted: false };
    render_editor(&context, Some(&name), edit, None).await
}

async fn render_editor(
    context: &PageContext,
    name: Option<&Name>,
    edit: Edit,
    problem: Option<Box<Problem>>,
) -> PageResult {
    let findings = Findings::of(context, name, &edit, true).await?;
    render(&EditorPage { context, name, edit, findings, problem })
}

/// `POST /check`: renders the validation panel next to the editor. The page's scripts draw the
/// graph themselves, and send `picture=no`.
pub(crate) async fn check(context: PageContext, form: Form) -> PageResult {
    let name = Name::parse_full(form.one("name")).ok();
    let wants_picture = form.one("picture") != "no";
    render(&Findings::of(&context, name.as_ref(), &Edit::of(&form), wants_picture).await?)
}

/// `POST /new`.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    let edit = Edit { began: VersionTag::default(), bundle: None, ..Edit::of(&form) };
    if form.one("act") == CHECK {
        return render_editor(&context, None, edit, None).await;
    }
    let api = &context.console.api;
    let put: Result<Put, PageError> =
        api.send_file(Method::POST, "/v1/workflows", &[], &edit.source).await;
    match put {
        Ok(put) => Ok(back_to(&format!("/workflows/{}", put.name))),
        Err(PageError(problem)) => render_editor(&context, None, edit, Some(problem)).await,
    }
}

/// `POST /workflows/{name}/edit`: saves a new version, unless someone else has saved one meanwhile.
pub(crate) async fn save(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let (mut edit, path) = (Edit::of(&form), format!("/v1/workflows/{name}"));
    if form.one("act") == CHECK {
        return render_editor(&context, Some(&name), edit, None).await;
    }
    let condition = format!("\"{}\"", edit.began);
    let condition = [(header::IF_MATCH, condition.as_str())];
    let api = &context.console.api;
    let target = edit.bundle.map_or_else(|| path.clone(), |id| format!("{path}?bundle={id}"));
    let put: Result<Put, PageError> =
        api.send_file(Method::PUT, &target, &condition, &edit.source).await;
    let Err(PageError(problem)) = put else { return Ok(back_to(&format!("/workflows/{name}"))) };
    if problem.code == Code::VersionMismatch.text() {
        // The user now sees the conflict, so saving again overwrites on purpose. An error page
        // would lose the text.
        edit.began = match context.get(&path, &[]).await {
            Ok(latest) => tag(&latest),
            Err(PageError(why)) if why.code == Code::NoSuchWorkflow.text() => VersionTag::default(),
            Err(_) => edit.began,
        };
    }
    render_editor(&context, Some(&name), edit, Some(problem)).await
}

fn tag(workflow: &WorkflowView) -> VersionTag {
    VersionTag::new(workflow.version, LogIndex(workflow.index))
}
