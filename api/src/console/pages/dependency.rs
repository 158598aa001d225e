//! The dependency map: the calls, waits and triggers between workflows.

use askama::Template;
use quorate_wire::view::{DependencyMapView, DependencyView, MappedWorkflowView};

use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::map::{self, Map};

/// The depths that the page offers. The second is the API's default.
const DEPTHS: [&str; 5] = ["1", "2", "3", "5", "10"];

#[derive(Template)]
#[template(path = "dependencies.html")]
struct DependenciesPage<'a> {
    context: &'a PageContext,
    view: &'a DependencyMapView,
    picture: Map,
    /// The workflow in the middle of the map, if the request names one.
    focus: Option<&'a MappedWorkflowView>,
    /// The search string.
    piece: &'a str,
}

/// `GET /dependencies`. `workflow` or `q` selects a neighbourhood, and `depth` sets its size.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let pairs = ["workflow", "q", "depth"].map(|name| (name, context.param(name).trim()));
    let query: Vec<_> = pairs.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let view: DependencyMapView = context.get("/v1/dependencies", &query).await?;
    let [(_, focus), (_, piece), _] = pairs;
    render(&DependenciesPage {
        context: &context,
        view: &view,
        picture: Map::of(&context, &view, focus),
        focus: view.workflows.iter().find(|one| one.name.as_str() == focus),
        piece,
    })
}

impl DependenciesPage<'_> {
    /// Returns each depth with its link, and whether it is the current one.
    fn depths(&self) -> Vec<(&'static str, String, bool)> {
        let given = self.context.param("depth");
        let current = if given.is_empty() { DEPTHS[1] } else { given };
        DEPTHS.map(|depth| (depth, self.context.with("depth", depth), depth == current)).into()
    }

    /// Whether the size limits cut the map.
    fn is_cut(&self) -> bool {
        self.view.workflows.len() < self.view.total_workflows
            || self.view.dependencies.len() < self.view.total_dependencies
    }

    /// Returns each workflow with the dependencies that its file declares.
    fn rows(&self) -> Vec<(&MappedWorkflowView, Vec<&DependencyView>)> {
        let all = &self.view.dependencies;
        let rows = self.view.workflows.iter().map(|workflow| {
            (workflow, all.iter().filter(|one| one.workflow == workflow.name).collect())
        });
        rows.collect()
    }
}
