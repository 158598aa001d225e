//! Servers that know each other by name, through the system's resolver and two name servers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use super::relay::PORT;
use super::{LEASE_AND_MORE, LONG, can_mount, start};
use crate::harness::cluster::{folder, own_address};
use crate::harness::node::{Process, Role, Setup};
use crate::harness::{SOON, skipped, until};

/// The address of each name under `.test`.
type Zone = Arc<Mutex<BTreeMap<String, Ipv4Addr>>>;

/// Starts a name server. Returns its address, and the switch that silences it.
fn name_server(zone: &Zone) -> (Ipv4Addr, Arc<AtomicBool>) {
    let (address, is_silent) = (own_address(), Arc::new(AtomicBool::new(false)));
    let socket = UdpSocket::bind((address, 53)).unwrap();
    let (zone, switch) = (Arc::clone(zone), Arc::clone(&is_silent));
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            if !is_silent.load(Ordering::Relaxed) {
                drop(socket.send_to(&answer(&query[..length], &zone), from));
            }
        }
    });
    (address, switch)
}

/// Answers a query that has one question. Only the first label of its name counts.
fn answer(query: &[u8], zone: &Zone) -> Vec<u8> {
    let label = String::from_utf8_lossy(&query[13..13 + usize::from(query[12])]).into_owned();
    let is_for_ipv4 = query.ends_with(&[0, 1, 0, 1]);
    let found = zone.lock().unwrap().get(&label).copied().filter(|_| is_for_ipv4);
    let mut response = query.to_vec();
    response[2..4].copy_from_slice(&[0x85, 0x80]);
    if let Some(address) = found {
        response[7] = 1;
        // The name of the question, type A, class IN, no caching, and four bytes.
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        response.extend(address.octets());
    }
    response
}

fn publish(zone: &Zone, setup: &Setup) {
    let IpAddr::V4(address) = setup.listen.ip() else { unreachable!() };
    zone.lock().unwrap().insert(setup.name.clone(), address);
}

#[test]
fn dead_name_server_stops_nothing_and_a_new_address_is_followed() {
    if !can_mount() {
        return skipped();
    }
    let (zone, etc) = (Zone::default(), folder());
    let [(first, is_silent), (second, _)] = [(); 2].map(|()| name_server(&zone));
    let mounts = vec![(etc.path().join("resolv.conf"), "/etc/resolv.conf")];
    fs::write(&mounts[0].0, format!("nameserver {first}\nnameserver {second}\n")).unwrap();
    let mut cluster = start(3, |_, setup| {
        publish(&zone, setup);
        setup.listen.set_port(PORT);
        setup.mounts.clone_from(&mounts);
        setup.flags.extend(["--advertise".to_owned(), format!("{}.test:{PORT}", setup.name)]);
    });
    cluster.add_worker("worker", |setup| setup.mounts.clone_from(&mounts));
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");
    // Every process has had the time to save the addresses.
    thread::sleep(LEASE_AND_MORE / 4);

    is_silent.store(true, Ordering::Relaxed);
    let leader = cluster.await_leader();
    cluster.nodes[leader].restart();
    cluster.workers[0].restart();
    thread::sleep(LEASE_AND_MORE);
    cluster.finish_undisturbed(&run);
    cluster.digests();
    let (ca, by_name) =
        (format!("{}/ca.pem", cluster.home(0)), format!("https://node0.test:{PORT}"));
    let flags = ["cluster", "health", "--address", &by_name, "--ca-cert", &ca].map(str::to_owned);
    let (name, role, flags) = ("client".to_owned(), Role::RawArgs, flags.to_vec());
    let (mut client, _) =
        Process::launch(Setup { name, role, flags, ..cluster.nodes[0].setup.clone() });
    // A server without tokens refuses a request by name, so this answer shows that it was reached.
    assert!(client.exited(2 * SOON).is_some(), "{}", client.log());
    assert!(client.log().contains("this server accepts only local requests"), "{}", client.log());

    let moved = (cluster.await_leader() + 1) % 3;
    cluster.nodes[moved].setup.listen.set_ip(own_address().into());
    publish(&zone, &cluster.nodes[moved].setup);
    cluster.nodes[moved].restart();
    let run = cluster.client.submit(LONG);
    let index = cluster.client.run(&run)["index"].as_u64().unwrap();
    until(SOON, "the node gets entries at its new address", || {
        cluster.view(moved).filter(|view| view["applied_index"].as_u64() >= Some(index))
    });
}
