//! Reads the gateway calls that a PyDolphinScheduler script made. Names serve as codes.

use serde_json::Value;

use crate::dolphin::{self, DataSource, Environment, Installation, Resource, Workflow};
use crate::fields::text;
use crate::report::Level;

/// Adds the workflows and the things that they name. Returns the number of workflows.
pub(crate) fn read_recording(
    path: &str,
    calls: &str,
    installation: &mut Installation,
) -> Result<usize, String> {
    let mut workflows: Vec<Workflow> = Vec::new();
    for call in serde_json::Deserializer::from_str(calls).into_iter::<Value>() {
        let call = call.map_err(|error| format!("its recording is damaged: {error}"))?;
        let (name, project) = (text(&call["name"]), text(&call["project"]));
        let earlier = workflows.iter_mut().find(|it| it.name == name && it.project_name == project);
        let note = |reason: &str| (Level::Note, None, reason.to_owned());
        match (text(&call["call"]).as_str(), earlier) {
            ("workflow", earlier) => {
                let mut new = dolphin::read(path, &call["export"])
                    .pop()
                    .ok_or("it submits no definition")??;
                (new.code, new.project_code) = (new.name.clone(), new.project_name.clone());
                match earlier {
                    Some(earlier) => {
                        new.notes.push(note(
                            "the script submits it more than once; the last one counts",
                        ));
                        *earlier = new;
                    }
                    None => workflows.push(new),
                }
            }
            ("start", Some(workflow)) => {
                workflow.notes.push(note("the script's run was not started; use `quorate submit`"));
            }
            ("datasource", _) => {
                let source = DataSource { name: name.clone(), ..DataSource::default() };
                installation.data_sources.entry(name).or_insert(source);
            }
            ("environment", _) => {
                let environment = Environment { name: name.clone(), script: String::new() };
                installation.environments.entry(name).or_insert(environment);
            }
            ("resource", _) => add_resource(installation, name, call["content"].as_str())?,
            _ => {}
        }
    }
    let count = workflows.len();
    installation.workflows.append(&mut workflows);
    Ok(count)
}

fn add_resource(
    installation: &mut Installation,
    name: String,
    content: Option<&str>,
) -> Result<(), String> {
    let content = content.map(|content| content.as_bytes().to_vec());
    match installation.resources.iter_mut().find(|known| known.id == name) {
        None => installation.resources.push(Resource { id: name.clone(), name, content }),
        Some(known) if known.content.is_none() => known.content = content,
        Some(known) if content.is_none() || content == known.content => {}
        Some(_) => {
            return Err(format!("the resource {name} is uploaded with two contents; rename one"));
        }
    }
    Ok(())
}
