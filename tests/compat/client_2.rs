//! A program written against the libraries of version 0.2.0. It must keep compiling.
//!
//! `library` covers the public API, except the signatures of generic functions. The test uses the
//! client features that this version added. Do not adapt either to an API change.

use futures_util::TryStreamExt as _;
use quorate_api::client::{Client, Error, Trust};
use quorate_model::FormatVersion;
use quorate_pinned::releases;

use crate::harness::{DEADLINE, Sandbox};

#[allow(warnings, reason = "generated code that is compiled but never run")]
mod library {
    include!("v2/library.rs.in");
}

/// The names of version 0.1.0 that this version kept as undocumented aliases.
#[expect(unused_imports, reason = "the imports only need to resolve")]
mod aliases {
    mod api_root {
        use quorate_api::Gate;
    }
    mod api_backend {
        use quorate_api::backend::{Agreement, Attendance, Logged, PastError, Pieces, Vital};
    }
    mod api_channel {
        use quorate_api::channel::{Form, Letter, Seal, Telling, Way};
    }
    mod client_root {
        use quorate_client::{Answered, BackfillWish, Decided, TokenWish, What, Words};
    }
    mod wire_error {
        use quorate_wire::error::Fault;
    }
    mod wire_view {
        use quorate_wire::view::{
            DeedView, Find, InstantView, StretchView, TickView, Validity, VitalView,
        };
    }
    mod model_root {
        use quorate_model::{
            Act, Ahead, Asker, Awaited, BACKFILL_INSTANTS_MAX, Before, Carried, Concern, Course,
            Deed, Edge, Flight, Gist, HeadStart, Mailbox, Mark, Message, NOTICES_MAX, Notice,
            Obstacle, Pass, PastInstant, Place, Rest, Retired, Ruling, STRETCHES_MAX, Sighting,
            Stretch, Tally, Trouble, Turn, Verdict, Word,
        };
    }
    mod model_workflow {
        use quorate_model::workflow::{Demand, LOOK, OnOverdue, Wanted, gives_way};
    }
    mod model_command {
        use quorate_model::command::{
            AskPerson, BeginDeed, EndDeed, Given, JudgeClock, NoteDeed, PassTask, Portion,
            ReturnWorker, SteerBackfill, Turn, WithdrawWorker,
        };
    }
    mod model_plan {
        use quorate_model::plan::{
            Begun, FoundTrigger, Scope, TURNS_MAX, begun_by, go_on, part, repeat, turns, vars_given,
        };
    }
    mod raft_root {
        use quorate_raft::{
            Agreement, Audit, BELIEVED_AFTER, Difference, Leap, Logged, PastError, Remains, Room,
            Successor, Usage, audit, machine, remains, resident,
        };
    }
}

#[tokio::test]
async fn reads_a_project_over_https() -> Result<(), Error> {
    let release = releases().find(|release| release.format == FormatVersion::V2).unwrap();
    let mut sandbox = Sandbox::with(release, &["data"]);
    sandbox.start_server();
    let client = Client::new([format!("https://{}", sandbox.address())])?
        .with_trust(Trust::certificates(release.text("ca.pem").as_bytes()).unwrap())?
        .with_token(release.text("admin.token").trim())?
        .with_deadline(DEADLINE);
    assert_eq!(client.users().await?.len(), 1);
    assert!(client.hold_upgrade().await?.held);

    let mut scripts = Vec::new();
    for bundle in client.bundles().await? {
        if client.bundle_files(bundle.id).await?.iter().any(|file| file.path == "bin/greet") {
            let file = client.bundle_file(bundle.id, "bin/greet").await?;
            scripts.push(file.try_collect::<Vec<_>>().await?.concat());
        }
    }
    assert_eq!(scripts, [b"#!/bin/sh\necho \"$GREETING from ${PWD##*/}\"\n"]);
    Ok(())
}
