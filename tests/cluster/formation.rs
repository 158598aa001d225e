//! Nodes that start from one configuration file with `bootstrap_expect` form exactly one cluster.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::cluster::{folder, own_address};
use crate::harness::network::Network;
use crate::harness::node::{Process, Role, Setup};
use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, Request, Response, SOON, short_or_long, skip, until};
use crate::load::{StopOnDrop, submit_until_stopped};
use crate::tasks::SHORT;

/// How long a cluster may take to form, or to replace a node, on a loaded machine.
const HEALS: Duration = Duration::from_secs(120);

const FORMATIONS: usize = 20;

/// A valid admin token, for tests that read the first token from a file.
pub(crate) const TOKEN: &str = "7c1f09b2e65d48a3b0d7e4129f8c35a6";

/// Three addresses that no other test uses.
pub(crate) fn addresses() -> [SocketAddr; 3] {
    [(); 3].map(|()| TcpListener::bind((own_address(), 0)).unwrap().local_addr().unwrap())
}

pub(crate) fn write_private(dir: &Path, name: &str, text: &str) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

/// Writes the configuration file of all nodes, with a cluster key and the lines in `more`.
pub(crate) fn write_config(dir: &Path, addresses: &[SocketAddr], more: &str) {
    let key = write_private(dir, "cluster.key", "the key of this test");
    let join: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
    let text = format!("bootstrap_expect = 3\njoin = {join:?}\ncluster_key = {key:?}\n{more}\n");
    fs::write(dir.join("quorate.toml"), text).unwrap();
}

/// The nodes share a machine, so their data directories and addresses are in the environment.
pub(crate) fn setup(dir: &Path, position: usize, listen: SocketAddr) -> Setup {
    let name = format!("node{position}");
    let (folder, config) = (dir.join(&name), dir.join("quorate.toml").display().to_string());
    fs::create_dir_all(&folder).unwrap();
    let home = folder.join("data");
    let env = [
        ("QUORATE_DATA", home.display().to_string()),
        ("QUORATE_LISTEN", listen.to_string()),
        ("QUORATE_NAME", name.clone()),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value)).into();
    let flags = ["server", "--config", &config].map(str::to_owned).into();
    Setup {
        name,
        role: Role::RawArgs,
        folder,
        home,
        namespace: None,
        mounts: Vec::new(),
        flags,
        env,
        listen,
    }
}

/// A cluster without nodes. It kills the nodes that a test adds, and shows their logs on failure.
pub(crate) fn empty_cluster() -> Cluster {
    Cluster::start(0, &Options::with_short_lease())
}

/// Starts a node, and returns the lines of its stdout.
pub(crate) fn launch(cluster: &mut Cluster, setup: Setup) -> Receiver<String> {
    cluster.client.add_address(setup.listen);
    let (node, lines) = Process::launch(setup);
    cluster.nodes.push(node);
    lines
}

pub(crate) fn stop_and_wipe(node: &mut Process) {
    node.power_off();
    until(SOON, "the data directory is removed", || fs::remove_dir_all(&node.setup.home).ok());
}

pub(crate) fn relaunch(node: &mut Process) {
    node.kill();
    *node = Process::launch(node.setup.clone()).0;
}

#[track_caller]
fn await_log(node: &Process, text: &str) {
    until(SOON, &format!("the log has {text:?}"), || node.log().contains(text).then_some(()));
}

fn status(node: &Process, path: &str) -> Option<u16> {
    node.send(&Request::get(path)).ok().map(|response| response.status)
}

/// Waits until the members are exactly the three running nodes, all of them voters with a leader.
/// Fails as soon as two nodes report different clusters. Returns the cluster id and the node ids.
#[track_caller]
pub(crate) fn await_one_cluster(cluster: &Cluster, token: &str) -> (Value, BTreeSet<u64>) {
    let request = Request::get("/v1/cluster").header("authorization", format!("Bearer {token}"));
    until(HEALS, "the three nodes are the three voters", || {
        let view = |node: &Process| node.send(&request).ok().filter(Response::is_ok);
        let views: Vec<Value> = cluster.nodes.iter().filter_map(view).map(|it| it.json()).collect();
        let id = views.first()?["id"].clone();
        assert!(id.is_string() && views.iter().all(|view| view["id"] == id), "{views:#?}");
        let running: BTreeSet<u64> = views.iter().filter_map(|it| it["node"].as_u64()).collect();
        let is_healthy = |view: &Value| {
            let members = view["members"].as_array().unwrap();
            let voters = members.iter().filter(|member| member["voter"] == true);
            let voters: BTreeSet<u64> = voters.filter_map(|voter| voter["id"].as_u64()).collect();
            members.len() == 3 && voters == running && view["leader"].is_u64()
        };
        (running.len() == 3 && views.iter().all(is_healthy)).then_some((id, running))
    })
}

/// Wipes the nodes one after another while runs are submitted.
fn wipe_each_under_load(cluster: &mut Cluster, order: &[usize]) {
    let (id, mut used) = await_one_cluster(cluster, TOKEN);
    let (client, stop) = (cluster.client.clone(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| submit_until_stopped(&client, || SHORT.to_owned(), &stop));
        for &position in order {
            let before = client.acknowledged().len();
            until(HEALS, "a run is accepted", || {
                (client.acknowledged().len() > before).then_some(())
            });
            stop_and_wipe(&mut cluster.nodes[position]);
            relaunch(&mut cluster.nodes[position]);
            let (now, nodes) = await_one_cluster(cluster, TOKEN);
            assert_eq!(now, id);
            assert_eq!(nodes.difference(&used).count(), 1, "a wiped node gets a new id");
            used.extend(nodes);
        }
    });
    // No original disk is left, and every acknowledged run still is.
    for run in client.acknowledged() {
        assert_eq!(client.run(&run)["id"], run);
    }
    assert_eq!(client.await_end(&client.submit("  - {id: last, noop: true}\n")), "succeeded");
}

/// The short form wipes the nodes of every fifth cluster, and the long form those of all.
#[test]
fn three_nodes_from_one_file_form_one_cluster_and_survive_wipes() {
    let (mut seed, addresses) = (Seed::choose(), addresses());
    let mut clusters = BTreeSet::new();
    for round in 0..FORMATIONS {
        let mut cluster = empty_cluster();
        let dir = cluster.folder().to_owned();
        write_config(&dir, &addresses, "tokens = false\nlease = \"2s\"");
        for position in seed.shuffled(&[0, 1, 2]) {
            launch(&mut cluster, setup(&dir, position, addresses[position]));
        }
        let (id, nodes) = await_one_cluster(&cluster, TOKEN);
        assert_eq!(nodes, [1, 2, 3].into(), "{}", seed.repeat());
        assert!(clusters.insert(id.to_string()), "cluster ids are unique");
        if round.is_multiple_of(short_or_long(5, 1)) {
            wipe_each_under_load(&mut cluster, &seed.shuffled(&[0, 1, 2]));
        }
    }
}

#[test]
fn wiped_nodes_wait_while_a_silent_peer_might_have_a_cluster() {
    let (mut cluster, addresses) = (empty_cluster(), addresses());
    let dir = cluster.folder().to_owned();
    // Two empty nodes would be enough, so only the silent peer holds them back.
    write_config(&dir, &addresses, "tokens = false\nworker = false");
    for (position, address) in addresses.into_iter().enumerate() {
        let mut setup = setup(&dir, position, address);
        setup.flags.extend(["--bootstrap-expect", "2"].map(str::to_owned));
        launch(&mut cluster, setup);
    }
    await_one_cluster(&cluster, TOKEN);
    cluster.nodes[2].kill();
    cluster.nodes[..2].iter_mut().for_each(stop_and_wipe);
    for node in &mut cluster.nodes[..2] {
        fs::remove_file(node.log_path()).unwrap();
        relaunch(node);
    }
    for node in &cluster.nodes[..2] {
        await_log(node, &format!("reason={} does not answer", addresses[2]));
        assert_eq!([status(node, "/healthz"), status(node, "/readyz")], [Some(200), Some(503)]);
    }
    // The member starts although the nodes that it lists have no cluster.
    relaunch(&mut cluster.nodes[2]);
    until(SOON, "the member serves", || cluster.view(2));
    for node in &mut cluster.nodes[..2] {
        assert!(node.terminate().success());
        assert!(!node.setup.home.join("identity").exists());
    }
}

#[test]
fn nodes_name_differing_settings_and_form_once_they_agree() {
    let (mut cluster, addresses) = (empty_cluster(), addresses());
    let dir = cluster.folder().to_owned();
    let secrets = write_private(&dir, "secret.keys", &"5a".repeat(32));
    // The nodes use TLS among themselves, and still serve plain HTTP to this machine.
    let more = "worker = false\ntls = true\nelection_timeout = \"1s\"";
    write_config(&dir, &addresses, &format!("{more}\nsecret_keys = {secrets:?}"));
    let setups = [0, 1, 2].map(|position| setup(&dir, position, addresses[position]));
    let mut outputs: Vec<_> =
        setups[..2].iter().map(|it| launch(&mut cluster, it.clone())).collect();
    let other = write_private(&dir, "other", &"6b".repeat(32)).display().to_string();
    for (flag, value, message) in [
        ("--bootstrap-expect", "2", "has --bootstrap-expect 2, but this node has 3"),
        ("--cluster-key", &other, "this cluster requires a key"),
        ("--secret-keys", &other, "has other secret keys"),
    ] {
        let mut odd = setups[2].clone();
        odd.flags.extend([flag, value].map(str::to_owned));
        let _odd = Process::launch(odd);
        await_log(&cluster.nodes[0], message);
    }
    outputs.push(launch(&mut cluster, setups[2].clone()));

    // Node 1 prints the token right after its address, and the others print nothing more.
    let mut lines: Vec<String> = Vec::new();
    until(HEALS, "the nodes print their addresses and a token", || {
        lines.extend(outputs.iter().flat_map(Receiver::try_iter));
        (lines.len() >= 4).then_some(())
    });
    let token = lines.iter().find_map(|line| line.strip_prefix("export QUORATE_TOKEN=")).unwrap();
    await_one_cluster(&cluster, token);
    let signed = |request: Request| request.header("authorization", format!("Bearer {token}"));
    let tokens = cluster.client.request(&signed(Request::get("/v1/tokens"))).json();
    assert_eq!(tokens["items"].as_array().map(Vec::len), Some(1), "{tokens}");
    assert_eq!(outputs.iter().flat_map(Receiver::try_iter).count() + lines.len(), 4);
    let put = Request::new("PUT", "/v1/secrets/password").json(&json!({"value": "hidden"}));
    let stored = cluster.client.request(&signed(put));
    assert!(stored.is_ok(), "{}", stored.text());
}

#[test]
fn joiner_and_worker_wait_for_a_name_whose_server_starts_later() {
    let mut cluster = empty_cluster();
    let dir = cluster.folder().to_owned();
    // Holds the port on 127.0.0.1, the only address of `localhost` that every machine has.
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let first = socket.local_addr().unwrap().as_socket().unwrap();
    let name = format!("localhost:{}", first.port());
    let start = |position, listen, role, flags: &[&str]| {
        let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        Setup { role, flags, env: Vec::new(), ..setup(&dir, position, listen) }
    };
    launch(&mut cluster, start(1, addresses()[0], Role::Server, &["--no-worker", "--join", &name]));
    cluster.workers.push(Process::start(start(2, first, Role::Worker, &["--server", &name])));
    await_log(&cluster.nodes[0], "does not answer");
    await_log(&cluster.workers[0], "waiting for a server");
    launch(&mut cluster, start(0, first, Role::Server, &["--no-worker"]));
    cluster.await_voters(2);
    until(SOON, "the worker registers", || cluster.client.list("/v1/workers").pop());
}

#[test]
fn nodes_on_a_wildcard_address_find_their_own_addresses() {
    let network = match Network::create(3) {
        Ok(network) => network,
        Err(reason) => return skip(&reason),
    };
    let hosts =
        [0, 1, 2].map(|host| (network.namespace(host), (network.address(host), 8780).into()));
    let addresses: Vec<SocketAddr> = hosts.iter().map(|&(_, address)| address).collect();
    let mut cluster = Cluster::start_on(network, 0, &Options::with_short_lease());
    let dir = cluster.folder().to_owned();
    let token = write_private(&dir, "token", TOKEN);
    let more = format!("listen = \"0.0.0.0:8780\"\ninsecure = true\nadmin_token_file = {token:?}");
    write_config(&dir, &addresses, &more);
    for (position, (namespace, address)) in hosts.into_iter().enumerate() {
        let mut setup = Setup { namespace: Some(namespace), ..setup(&dir, position, address) };
        setup.env.retain(|(name, _)| name != "QUORATE_LISTEN");
        launch(&mut cluster, setup);
    }
    await_one_cluster(&cluster, TOKEN);
    let request = Request::get("/v1/cluster").header("authorization", format!("Bearer {TOKEN}"));
    let view = cluster.client.request(&request).json();
    let listed = view["members"].as_array().unwrap().iter().map(|member| &member["address"]);
    let listed: Vec<SocketAddr> = listed.map(|it| it.as_str().unwrap().parse().unwrap()).collect();
    assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(addresses));
}

#[test]
fn forming_with_tokens_requires_a_cluster_key() {
    let (dir, [address, ..]) = (folder(), addresses());
    let config = format!("bootstrap_expect = 3\njoin = [\"{address}\"]\n");
    fs::write(dir.path().join("quorate.toml"), config).unwrap();
    let (mut node, _) = Process::launch(setup(dir.path(), 0, address));
    assert_eq!(node.exited(SOON).and_then(|status| status.code()), Some(1));
    assert!(node.log().contains("quorate cluster key new FILE"), "{}", node.log());
}
