//! Programs written against the Rust libraries and the Python package of version 0.3.0. They must
//! keep working.
//!
//! `library` covers the public API of the libraries, and `python.txt` that of the package. The
//! programs use the features that this version added. Do not adapt any of them to an API change.

use std::process::Command;

use quorate_client::{Attribution, Client, DateQuery, Error};
use quorate_model::FormatVersion;
use quorate_pinned::{Facts, Release, releases};
use quorate_test_support::environment::repository;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use quorate_wire::request::RepairRequest;

use crate::harness::{DEADLINE, Sandbox, stdout_of};

#[allow(warnings, reason = "generated code that is compiled but never run")]
mod library {
    include!("v3/library.rs.in");
}

fn release() -> Release {
    releases().find(|release| release.format == FormatVersion::V3).expect("release 0.3.0")
}

fn cluster() -> Sandbox {
    let mut sandbox = Sandbox::with(release(), &["data"]);
    sandbox.start_server();
    sandbox.finalize();
    sandbox.start_worker_with("--data empty --cluster-key data/cluster.key");
    sandbox
}

#[tokio::test]
async fn repairs_a_date_in_a_namespace() -> Result<(), Error> {
    let sandbox = cluster();
    let admin = Client::new([format!("http://{}", sandbox.address())])?
        .with_token(release().text("admin.token").trim())?
        .with_deadline(DEADLINE);
    assert!(admin.connection("warehouse").await?.has_credentials);
    assert_eq!(admin.get_namespace(&"sales".parse().unwrap()).await?.weight, 2);

    let client = admin
        .with_token(release().text("sales.token").trim())?
        .with_namespace("sales".parse().unwrap());
    assert_eq!(client.namespaces().await?.len(), 1);
    let (orders, day) = ("orders".parse().unwrap(), Some("2026-01-03".to_owned()));
    let mut query = DateQuery::default();
    (query.from, query.to, query.states) = (day.clone(), day.clone(), vec!["missing".to_owned()]);
    assert_eq!(client.dates("orders", &query).await?.items.len(), 1);

    let mut request = RepairRequest::default();
    (request.from, request.to) = (day.clone(), day);
    let plan = client.plan_repair(&orders, &request).await?;
    assert_eq!(plan.repairable(), 1);
    request.digest = Some(plan.digest);
    let repair = client.repair(&orders, &request, &Attribution::default()).await?;
    let finished = async {
        while client.get_backfill(repair.id).await?.succeeded == 0 {
            tokio::time::sleep(DEADLINE / 5_000).await;
        }
        Ok::<_, Error>(())
    };
    tokio::time::timeout(DEADLINE, finished).await.expect("the repair succeeds")?;
    assert_eq!(client.dates("orders", &query).await?.items.len(), 0);
    Ok(())
}

#[test]
fn python_program_still_runs() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    assert_eq!(cluster().run_python("python_3/program.py"), "passed\n");
}

#[test]
fn python_package_keeps_its_names_and_signatures() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut list = Command::new("python3");
    list.args(["-B", "tests/compat/generate/python_api.py", "api/python"]);
    let facts = Facts::parse(&stdout_of(list.current_dir(repository())));
    for release in releases().filter(|release| release.format >= FormatVersion::V3) {
        let breaks = facts.breaks(&Facts::released(release, "python.txt"));
        assert!(breaks.is_empty(), "{}: {breaks:#?}", release.version);
    }
}
