//! The workflow editor. It validates as the user types and detects concurrent edits.

use askama::Template;
use axum::http::{Method, header};
use quorate_model::{BundleId, LogIndex, Name, VersionTag};
use quorate_wire::error::{Code, Problem};
use quorate_wire::view::{Put, ValidationResult, WorkflowView};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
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

#[derive(Template)]
#[template(path = "editor.html")]
struct EditorPage<'a> {
    context: &'a PageContext,
    /// `None` for a new workflow.
    name: Option<&'a Name>,
    /// The version that the edit is based on.
    began: VersionTag,
    /// The project files of the version that was opened. The editor cannot change them.
    bundle: Option<BundleId>,
    source: &'a str,
    findings: Findings,
    problem: Option<Box<Problem>>,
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
        bundle: Option<BundleId>,
        source: &str,
    ) -> Result<Self, PageError> {
        let query =
            [name.map(|name| format!("name={name}")), bundle.map(|id| format!("bundle={id}"))];
        let query: Vec<String> = query.into_iter().flatten().collect();
        let path = format!("/v1/workflows/validate?{}", query.join("&"));
        let api = &context.console.api;
        let validity: ValidationResult = api.send_file(Method::POST, &path, &[], source).await?;
        let parsed = if validity.valid {
            quorate_spec::parse(source, name.map(Name::as_str))
        } else {
            Err(Vec::new())
        };
        let tasks = parsed.map(|parsed| WorkflowView::draft(&parsed).tasks).unwrap_or_default();
        let picture = picture::of_workflow(&context.console.pictures, &tasks).await?;
        Ok(Self { validity, picture })
    }
}

/// `GET /new`.
pub(crate) async fn blank(context: PageContext) -> PageResult {
    render_editor(&context, None, VersionTag::default(), None, DRAFT, None).await
}

/// `GET /workflows/{name}/edit`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    render_editor(&context, Some(&name), tag(&workflow), workflow.bundle, &workflow.source, None)
        .await
}

async fn render_editor(
    context: &PageContext,
    name: Option<&Name>,
    began: VersionTag,
    bundle: Option<BundleId>,
    source: &str,
    problem: Option<Box<Problem>>,
) -> PageResult {
    let findings = Findings::of(context, name, bundle, source).await?;
    render(&EditorPage { context, name, began, bundle, source, findings, problem })
}

/// `POST /check`: renders the validation panel next to the editor.
pub(crate) async fn check(context: PageContext, form: Form) -> PageResult {
    let name = form.one("name").parse().ok();
    render(&Findings::of(&context, name.as_ref(), bundle(&form), &text(&form)).await?)
}

/// `POST /new`.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    let source = text(&form);
    if form.one("act") == CHECK {
        return render_editor(&context, None, VersionTag::default(), None, &source, None).await;
    }
    let api = &context.console.api;
    let put: Result<Put, PageError> =
        api.send_file(Method::POST, "/v1/workflows", &[], &source).await;
    match put {
        Ok(put) => Ok(back_to(&format!("/workflows/{}", put.name))),
        Err(PageError(problem)) => {
            render_editor(&context, None, VersionTag::default(), None, &source, Some(problem)).await
        }
    }
}

/// `POST /workflows/{name}/edit`: saves a new version, unless someone else has saved one meanwhile.
pub(crate) async fn save(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let (source, path) = (text(&form), format!("/v1/workflows/{name}"));
    let bundle = bundle(&form);
    let index = form.one("index").parse().ok().map(LogIndex);
    let mut began = VersionTag { version: form.one("version").parse().unwrap_or(0), index };
    if form.one("act") == CHECK {
        return render_editor(&context, Some(&name), began, bundle, &source, None).await;
    }
    let condition = format!("\"{began}\"");
    let condition = [(header::IF_MATCH, condition.as_str())];
    let api = &context.console.api;
    let target = bundle.map_or_else(|| path.clone(), |id| format!("{path}?bundle={id}"));
    let put: Result<Put, PageError> =
        api.send_file(Method::PUT, &target, &condition, &source).await;
    let Err(PageError(problem)) = put else { return Ok(back_to(&format!("/workflows/{name}"))) };
    if problem.code == Code::VersionMismatch.text() {
        // The user now sees the conflict, so saving again overwrites on purpose.
        began = tag(&context.get(&path, &[]).await?);
    }
    render_editor(&context, Some(&name), began, bundle, &source, Some(problem)).await
}

fn bundle(form: &Form) -> Option<BundleId> {
    form.one("bundle").parse().ok()
}

fn tag(workflow: &WorkflowView) -> VersionTag {
    VersionTag::new(workflow.version, LogIndex(workflow.index))
}

/// Returns the submitted source. Browsers send line breaks as CRLF.
fn text(form: &Form) -> String {
    form.one("source").replace("\r\n", "\n")
}
