//! The workflow editor. It validates as the user types and detects concurrent edits.

use askama::Template;
use axum::http::{Method, header};
use quorate_model::{LogIndex, Name, VersionTag};

use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::form::{Form, back_to};
use super::mark;
use super::picture::{self, Picture};
use super::visit::Visit;
use crate::answer::At;
use crate::error::{Code, Problem};
use crate::spec;
use crate::view::{Put, Validity, WorkflowView};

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
    visit: &'a Visit,
    /// `None` for a new workflow.
    name: Option<&'a Name>,
    /// The version that the edit is based on.
    began: VersionTag,
    source: &'a str,
    findings: Findings,
    problem: Option<Box<Problem>>,
}

/// The validation results and graph preview of a workflow file.
#[derive(Template)]
#[template(path = "findings.html")]
struct Findings {
    validity: Validity,
    picture: Option<Picture>,
}

impl askama::filters::HtmlSafe for Findings {}

impl Findings {
    async fn of(visit: &Visit, name: Option<&Name>, source: &str) -> Result<Self, Trouble> {
        let path = match name {
            Some(name) => format!("/v1/workflows/validate?name={name}"),
            None => "/v1/workflows/validate".to_owned(),
        };
        let api = &visit.console.api;
        let validity: Validity = api.send_file(Method::POST, &path, &[], source).await?;
        let parsed = if validity.valid {
            spec::parse(source, name.map(Name::as_str))
        } else {
            Err(Vec::new())
        };
        let tasks = parsed.map(|parsed| WorkflowView::draft(&parsed).tasks).unwrap_or_default();
        let picture = picture::of_workflow(&visit.console.pictures, &tasks).await?;
        Ok(Self { validity, picture })
    }
}

/// `GET /new`.
pub(super) async fn blank(visit: Visit) -> Drawn {
    render_editor(&visit, None, VersionTag::default(), DRAFT, None).await
}

/// `GET /workflows/{name}/edit`.
pub(super) async fn page(At(name): At<Name>, visit: Visit) -> Drawn {
    let workflow: WorkflowView = visit.get(&format!("/v1/workflows/{name}"), &[]).await?;
    render_editor(&visit, Some(&name), tag(&workflow), &workflow.source, None).await
}

async fn render_editor(
    visit: &Visit,
    name: Option<&Name>,
    began: VersionTag,
    source: &str,
    problem: Option<Box<Problem>>,
) -> Drawn {
    let findings = Findings::of(visit, name, source).await?;
    draw(&EditorPage { visit, name, began, source, findings, problem })
}

/// `POST /check`: renders the validation panel next to the editor.
pub(super) async fn check(visit: Visit, form: Form) -> Drawn {
    let name = form.one("name").parse().ok();
    draw(&Findings::of(&visit, name.as_ref(), &text(&form)).await?)
}

/// `POST /new`.
pub(super) async fn create(visit: Visit, form: Form) -> Drawn {
    let source = text(&form);
    if form.one("act") == CHECK {
        return render_editor(&visit, None, VersionTag::default(), &source, None).await;
    }
    let api = &visit.console.api;
    let put: Result<Put, Trouble> =
        api.send_file(Method::POST, "/v1/workflows", &[], &source).await;
    match put {
        Ok(put) => Ok(back_to(&format!("/workflows/{}", put.name))),
        Err(Trouble(problem)) => {
            render_editor(&visit, None, VersionTag::default(), &source, Some(problem)).await
        }
    }
}

/// `POST /workflows/{name}/edit`: saves a new version, unless someone else has saved one meanwhile.
pub(super) async fn save(At(name): At<Name>, visit: Visit, form: Form) -> Drawn {
    let (source, path) = (text(&form), format!("/v1/workflows/{name}"));
    let index = form.one("index").parse().ok().map(LogIndex);
    let mut began = VersionTag { version: form.one("version").parse().unwrap_or(0), index };
    if form.one("act") == CHECK {
        return render_editor(&visit, Some(&name), began, &source, None).await;
    }
    let condition = format!("\"{began}\"");
    let condition = [(header::IF_MATCH, condition.as_str())];
    let api = &visit.console.api;
    let put: Result<Put, Trouble> = api.send_file(Method::PUT, &path, &condition, &source).await;
    let Err(Trouble(problem)) = put else { return Ok(back_to(&format!("/workflows/{name}"))) };
    if problem.code == Code::VersionMismatch.text() {
        // The user now sees the conflict, so saving again overwrites on purpose.
        began = tag(&visit.get(&path, &[]).await?);
    }
    render_editor(&visit, Some(&name), began, &source, Some(problem)).await
}

fn tag(workflow: &WorkflowView) -> VersionTag {
    VersionTag::new(workflow.version, LogIndex(workflow.index))
}

/// Returns the submitted source. Browsers send line breaks as CRLF.
fn text(form: &Form) -> String {
    form.one("source").replace("\r\n", "\n")
}
