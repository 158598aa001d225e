//! `import --run-scripts`, with the real PyDolphinScheduler.

use std::io::ErrorKind;
use std::net::TcpListener;

use quorate_test_support::skip::{missing, skipped};

use super::Rig;

const SCRIPT: &str = r#"
import os
from pydolphinscheduler.core.resource import Resource
from pydolphinscheduler.core.workflow import Workflow
from pydolphinscheduler.tasks import Dependent, Shell, SubWorkflow
from pydolphinscheduler.tasks.dependent import And, DependentItem

open("executed", "w").close()
print("not a part of the report")
ledger = os.path.abspath("ledger")
for team in ["north", "south"]:
    file = Resource(name=f"{team}.txt", content=f"{team} child\n")
    with Workflow(name="child", project=team, resource_list=[file]) as flow:
        Shell(name="show", command=f"cat {team}.txt >> {ledger}", resource_list=[file.name])
        flow.submit()
    with Workflow(name="daily", project=team, param={"who": team}, schedule="0 0 2 * * ? *") as flow:
        call = SubWorkflow(name="call", workflow_name="child")
        call >> Shell(name="sign", command="echo ${who} >> " + ledger)
        if team == "south":
            Dependent(name="wait", dependence=And(And(DependentItem("north", "daily", "sign")))) >> call
        flow.run()
"#;

#[test]
fn scripts_are_recorded_on_request_and_never_reach_a_gateway() {
    let Some(python) =
        std::env::var("QUORATE_TEST_PYDS").ok().or_else(|| missing("PyDolphinScheduler"))
    else {
        return skipped();
    };
    let (rig, gateway) = (Rig::new(&[]), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = gateway.local_addr().unwrap().port();
    let import = |arguments: &str| {
        rig.sh(&format!(
            "export QUORATE_PYTHON={python} PYDS_JAVA_GATEWAY_ADDRESS=127.0.0.1 PYDS_JAVA_GATEWAY_PORT={port}
            quorate import {arguments}"
        ))
    };
    rig.sh("mkdir in").exits(0);
    rig.user.file("in/flows.py", SCRIPT);
    rig.user.file("in/job.py", "open('ledger', 'a').write('the code of a task ran')\n");
    import("in/flows.py --out site").exits(1).prints("--run-scripts");
    rig.sh("test -e executed").exits(1);
    let report = import("in --run-scripts --out site -o json").exits(0).out;
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["summary"]["needs_work"], 0, "{report:#}");
    rig.sh("quorate apply -R site").exits(0);
    let south =
        rig.sh("quorate submit south::daily --logical-time 2025-03-01T02:00 -q").exits(0).out;
    rig.sh(&format!(
        "quorate submit north::daily --logical-time 2025-03-01T02:00; quorate wait {south}"
    ))
    .exits(0);
    assert_eq!(rig.ledger(), "north child\nnorth\nsouth child\nsouth\n");
    import("in --run-scripts --out again; diff -r site again").exits(0);

    for (code, message) in [
        (
            "from pydolphinscheduler.java_gateway import gateway\ngateway.delete_project('a', 1)"
                .to_owned(),
            "deleteProject cannot be recorded",
        ),
        (
            format!(
                "from py4j.java_gateway import *\nGatewayConnection(GatewayParameters(port={port})).start()"
            ),
            "a py4j connection of its own",
        ),
        (format!("{SCRIPT}\n1 / 0"), "ZeroDivisionError"),
    ] {
        rig.user.file("bad.py", &code);
        import("bad.py --run-scripts --out bad")
            .exits(1)
            .prints_stderr(message)
            .prints_stderr("nothing to import");
    }
    rig.user.file("slow.py", "import time\ntime.sleep(600)");
    import("slow.py --run-scripts --out bad --timeout 500ms").exits(1).prints("did not end");
    gateway.set_nonblocking(true).unwrap();
    assert_eq!(gateway.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}
