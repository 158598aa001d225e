//! Programs written against the Rust libraries and the Python package of version 0.4.0. They must
//! keep working.
//!
//! `library` covers the public API of the libraries. The programs use the features that this
//! version added. Do not adapt any of them to an API change.

use std::collections::BTreeMap;

use quorate_client::{Attribution, Client, Error, Part, Retry};
use quorate_model::{FormatVersion, Role};
use quorate_pinned::{Release, releases};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use quorate_wire::request::{CreateTokenRequest, GcRequest, RetryOptions};

use crate::harness::{DEADLINE, Sandbox};

#[allow(warnings, reason = "generated code that is compiled but never run")]
mod library {
    include!("v4/library.rs.in");
}

fn release() -> Release {
    releases().find(|release| release.format == FormatVersion::V4).expect("release 0.4.0")
}

fn cluster() -> Sandbox {
    let mut sandbox = Sandbox::with(release(), &["data"]);
    sandbox.start_server();
    sandbox.finalize();
    sandbox.start_worker("");
    sandbox
}

fn client(sandbox: &Sandbox, token: &str) -> Result<Client, Error> {
    let client = Client::new([format!("http://{}", sandbox.address())])?;
    Ok(client.with_discovery(false).with_token(token.trim())?.with_deadline(DEADLINE))
}

#[tokio::test]
async fn manages_a_confined_namespace() -> Result<(), Error> {
    let sandbox = cluster();
    let admin = client(&sandbox, &release().text("admin.token"))?;
    let (name, vault) = ("watcher".parse().unwrap(), "vault".parse().unwrap());
    let request =
        CreateTokenRequest { name, role: Role::Viewer, workflows: Vec::new(), expires_in: None };
    let watcher = client(&sandbox, &admin.create_token_in_all(&request, &[]).await?.token)?;
    assert!(watcher.get_namespace(&vault).await?.reserved_only);
    let objects = admin.namespace_objects(&vault).await?;
    assert!(objects.iter().any(|object| object.name.ends_with("sealed")), "{objects:?}");

    let unused = GcRequest { older_than: Some("0s".to_owned()), old_versions: true };
    assert_eq!(admin.gc_namespace(&vault, &unused).await?.project_bytes, 0);
    admin.confine_namespace(&vault, false).await?;
    sandbox.succeeds(&sandbox.run_id("sealed"));
    Ok(())
}

#[tokio::test]
async fn rerun_replaces_the_writers_of_its_date() -> Result<(), Error> {
    let sandbox = cluster();
    let admin = client(&sandbox, &release().text("admin.token"))?;
    let cancelled = || sandbox.run("ls --workflow ledger --state cancelled -q");
    let old = cancelled().trim().parse().unwrap();
    let (params, words) = (serde_json::Map::new(), Attribution::default());
    let retry = Retry { part: Part::All, params, words, key: None };
    let mut options = RetryOptions::default();
    options.replace = true;

    admin.preview_retry_with(old, &retry, &BTreeMap::new(), &options).await?;
    assert_eq!(cancelled().lines().count(), 1);
    admin.retry_with(old, &retry, &BTreeMap::new(), &options).await?;
    for name in ["writer", "behind"] {
        assert!(cancelled().contains(&sandbox.run_id(name)), "{name}");
    }
    Ok(())
}

#[test]
fn python_program_still_runs() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    assert_eq!(cluster().run_python("python_4/program.py"), "passed\n");
}
