//! The history of every release yields the state of its dates.

use crate::harness::{Sandbox, for_each_release};

#[test]
fn every_stored_run_counts_for_its_date() {
    for_each_release(|release| {
        let mut sandbox = Sandbox::with(release, &["data"]);
        sandbox.start_server();
        let mut checked = 0;
        for workflow in sandbox.get("/v1/workflows")["items"].as_array().unwrap() {
            let name = workflow["name"].as_str().unwrap();
            // Its only run is a call from another namespace, which counts for no date.
            if name == "lookup" {
                continue;
            }
            let runs = sandbox.get(&format!("/v1/runs?workflow={name}&limit=3"));
            let runs = runs["items"].as_array().unwrap().iter();
            for run in runs.filter(|run| run["version"] != 0 && run["ended_at"].is_string()) {
                let at = run["logical_time"].as_str().unwrap();
                let page = sandbox.get(&format!("/v1/workflows/{name}/dates?from={at}&to={at}"));
                let date = &page["items"][0];
                let listed = date["runs"].as_array().unwrap_or_else(|| panic!("{run} {page}"));
                assert!(listed.iter().any(|it| it["id"] == run["id"]), "{run} {date}");
                if listed.len() == 1 && date["state"] != "incomplete" {
                    assert_eq!(date["state"] == "succeeded", run["state"] == "succeeded", "{date}");
                    checked += 1;
                }
            }
        }
        assert!(checked >= 3, "only {checked} dates were checked");
    });
}
