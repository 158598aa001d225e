//! Workers and clients that were given one address, which then fails or hides the members.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output};
use std::time::Duration;
use std::{fs, thread};

use quorate_test_support::environment::{binary, isolate};
use quorate_test_support::user::Running;
use serde_json::{Value, json};

use crate::harness::network::Network;
use crate::harness::switch::Link;
use crate::harness::{Cluster, Options, Request, SOON, skip, until};
use crate::tasks::{LONG_THEN_NEXT, SHORT};

/// The default lease, which a search for the leader must fit in.
fn options() -> Options {
    Options { lease: "10s", workers: false, ..Options::default() }
}

fn command(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    isolate(&mut command, cluster.folder());
    command.env("XDG_STATE_HOME", cluster.folder()).env("QUORATE_TOKEN", "qr_secret");
    command.env_remove("QUORATE_ADDR").args(arguments);
    command
}

fn cli(cluster: &Cluster, arguments: &[&str]) -> Output {
    command(cluster, arguments).output().expect("quorate starts")
}

#[track_caller]
fn assert_cli(cluster: &Cluster, arguments: &[&str]) {
    let output = cli(cluster, arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[track_caller]
fn assert_succeeds(cluster: &Cluster, run: &str) {
    assert_eq!(cluster.client.await_end(run), "succeeded", "{}", cluster.client.explain(run));
}

#[test]
fn worker_and_context_outlive_the_first_server_of_a_cluster_that_grew() {
    let mut cluster = Cluster::start(1, &options());
    cluster.start_worker("far", &[]);
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    cluster.add_node(&options(), &[]);
    cluster.add_node(&options(), &[]);
    cluster.await_voters(3);
    let first = cluster.nodes[0].address().to_string();
    assert_cli(&cluster, &["config", "set", "lab", &first]);
    assert_cli(&cluster, &["ls"]);
    cluster.await_saved_members(0);

    cluster.nodes[0].freeze();
    cluster.ledger.release("go");
    cluster.await_leader_other_than(0);
    until(SOON, "the worker has found the new leader", || {
        (cluster.ledger.starts(&run, "next") > 0).then_some(())
    });
    cluster.nodes[0].kill();
    assert_succeeds(&cluster, &run);
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);

    cluster.workers[0].restart();
    assert_succeeds(&cluster, &cluster.client.submit(SHORT));
    assert_cli(&cluster, &["ls"]);

    // Another program answers at a member's address.
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let file = cluster.folder().join("quorate/members.json");
    let mut saved: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    saved[&first]["addresses"] = json!([first, stranger.local_addr().unwrap().to_string()]);
    fs::write(&file, saved.to_string()).unwrap();
    stranger.set_nonblocking(true).unwrap();
    let mut heard = String::new();
    thread::scope(|scope| {
        let command = scope.spawn(|| cli(&cluster, &["ls", "--timeout", "2s"]));
        until(SOON, "the command ends", || {
            if let Ok((mut stream, _)) = stranger.accept() {
                let mut request = [0; 4_096];
                let length = stream.read(&mut request).unwrap_or(0);
                heard.push_str(&String::from_utf8_lossy(&request[..length]));
                drop(stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n"));
            }
            command.is_finished().then_some(())
        });
        assert!(!command.join().unwrap().status.success());
    });
    assert!(heard.contains("GET /readyz") && !heard.contains("qr_secret"), "{heard}");
}

#[test]
fn event_stream_outlives_the_only_server_that_existed_when_it_began() {
    let mut cluster = Cluster::start(1, &options());
    assert_cli(&cluster, &["config", "set", "lab", &cluster.nodes[0].address().to_string()]);
    let (printed, saved) = (cluster.folder().join("events"), cluster.folder().join("quorate"));
    let mut events = command(&cluster, &["events"]);
    let child = events.stdout(fs::File::create(&printed).unwrap()).spawn().unwrap();
    let _events = Running { child, streams: None };
    let await_event = |cluster: &Cluster| {
        until(SOON, "the stream shows a new run", || {
            let run = cluster.client.submit(SHORT);
            thread::sleep(Duration::from_millis(500));
            fs::read_to_string(&printed).ok().filter(|text| text.contains(&run))
        })
    };
    await_event(&cluster);
    cluster.add_node(&options(), &[]);
    cluster.add_node(&options(), &[]);
    cluster.await_voters(3);
    let last = cluster.nodes[2].address().to_string();
    until(SOON, "the stream's client knows the new members", || {
        fs::read_to_string(saved.join("members.json")).ok().filter(|text| text.contains(&last))
    });
    cluster.nodes[0].kill();
    cluster.await_leader_other_than(0);
    await_event(&cluster);
}

/// Passes each TCP connection to the next node, even to a dead one.
fn load_balancer(host: Ipv4Addr, nodes: Vec<SocketAddr>) -> SocketAddr {
    fn pump(mut from: TcpStream, mut to: TcpStream) {
        drop(to.set_nodelay(true));
        drop(io::copy(&mut from, &mut to));
        drop(to.shutdown(Shutdown::Both));
    }
    let listener = TcpListener::bind((host, 0)).expect("the address is ours");
    let address = listener.local_addr().expect("the listener has an address");
    let relay = |client: TcpStream, node: SocketAddr| -> io::Result<()> {
        let server = TcpStream::connect(node)?;
        let (from, to) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || pump(from, to));
        pump(client, server);
        Ok(())
    };
    thread::spawn(move || {
        for (client, node) in listener.incoming().flatten().zip(nodes.into_iter().cycle()) {
            thread::spawn(move || relay(client, node));
        }
    });
    address
}

/// The members' own addresses drop every packet from the worker.
#[test]
fn distant_worker_behind_a_load_balancer_keeps_its_task_its_files_and_its_api() {
    let network = match Network::create(4) {
        Ok(network) => network,
        Err(reason) => return skip(&reason),
    };
    let (worker, tester) = (3, network.tester());
    (0..worker).for_each(|node| network.cut(node, worker));
    let far = Link { delay: Duration::from_millis(100), ..Link::default() };
    network.set(worker, tester, far);
    network.set(tester, worker, far);
    let host = network.address(tester);
    let mut cluster = Cluster::start_on(network, 3, &options());
    let balancer = load_balancer(host, cluster.nodes.iter().map(|node| node.address()).collect());
    cluster.start_worker_at(balancer, "far", &[]);
    let run = cluster.client.submit(&format!(
        "
  - id: long
    artifacts: [rows]
    run: |
      . \"$PROOF/ledger.sh\"
      began; work_until go; echo 7 > rows; ended
  - id: next
    needs: [long]
    inputs: [long]
    api_access: true
    run: {} variable set rows $(cat rows)
",
        binary().display()
    ));
    cluster.await_start(&run, "long");
    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    cluster.ledger.release("go");
    assert_succeeds(&cluster, &run);
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);
    let variable = cluster.client.request(&Request::get("/v1/variables/rows"));
    assert!(variable.is_ok(), "{}", variable.text());
}
