//! Today's CLI keeps the backup of a cluster that a later release has finalized.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use quorate_model::FormatVersion;
use quorate_pinned::{Release, newest_release, releases};
use quorate_test_support::user::{Ran, Running, User};
use serde_json::{Value, json};

const NEWER: u8 = FormatVersion::LATEST.0 + 1;

/// The position of the format in a file, and of the first frame.
const FORMAT_AT: usize = 8;
const FRAMES_AT: usize = 12;

fn released_backup(release: Release) -> Vec<u8> {
    fs::read(release.path("backup.snapshot")).expect("a backup")
}

/// The frames of a backup in a later format, which has a longer head and a new kind of section.
fn newer_frames() -> Vec<Vec<u8>> {
    let (backup, mut sections) = (released_backup(newest_release()), Vec::new());
    let mut rest = &backup[FRAMES_AT..];
    while let Some((length, _)) = rest.split_first_chunk() {
        let (frame, after) = rest.split_at(8 + u32::from_le_bytes(*length) as usize);
        sections.push(frame[8..].to_vec());
        rest = after;
    }
    sections[0].extend(b"a new field");
    *sections.last_mut().expect("an end marker") = b"\x63a new section".to_vec();
    sections.push(vec![3, u8::try_from(sections.len()).expect("a small backup")]);
    let frame = |section: Vec<u8>| {
        let length = u32::try_from(section.len()).expect("a small section");
        [&length.to_le_bytes(), &crc32c::crc32c(&section).to_le_bytes(), &section[..]].concat()
    };
    sections.into_iter().map(frame).collect()
}

fn file_of(frames: &[Vec<u8>]) -> Vec<u8> {
    [&b"QRTSNAP1"[..], &u32::from(NEWER).to_le_bytes(), &frames.concat()].concat()
}

/// Returns a user whose server answers every request with `backup`.
fn user_with(backup: Vec<u8>) -> User {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = format!("http://{}", listener.local_addr().expect("the socket is bound"));
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let length = backup.len();
            let head =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
            drop(stream.write_all(&[head.as_bytes(), &backup].concat()));
        }
    });
    User { address, ..User::new() }
}

fn run(user: &User, words: &str) -> Ran {
    Running::of(user.command(&format!("quorate {words}")).current_dir(user.temporary())).ends()
}

#[test]
fn save_keeps_a_newer_backup_and_says_what_it_did_not_check() {
    let backup = file_of(&newer_frames());
    let user = user_with(backup.clone());
    let saved = run(&user, "snapshot save -o json").exits(0);
    let saved = saved.prints_stderr(&format!("the backup has format {NEWER}"));
    let saved = saved.prints_stderr("its checksums are good, but its contents were not checked");
    let recorded = &newest_release().json("cluster.json")["backup"];
    let file = format!("quorate-{}.snapshot", recorded["index"]);
    let expected = json!({
        "file": file, "format": NEWER, "index": recorded["index"], "term": recorded["term"],
        "bytes": backup.len(), "checksums_only": true,
    });
    assert_eq!(serde_json::from_str::<Value>(&saved.out).unwrap(), expected);
    assert!(fs::read(user.temporary().join(&file)).unwrap() == backup);

    for verb in ["inspect", "restore"] {
        let refused = run(&user, &format!("snapshot {verb} {file}")).exits(1);
        refused.prints_stderr("its checksums are good, so keep it, and use a newer release");
    }
    run(&user, "at 1 ls")
        .exits(1)
        .prints_stderr("cannot read the state at entry @1: it has format");
    assert_eq!(user.leftovers(), [user.temporary().join(file)]);
}

#[test]
fn save_refuses_a_damaged_newer_backup_and_keeps_the_previous_file() {
    let frames = newer_frames();
    let whole = file_of(&frames);
    let changed = |mut bytes: Vec<u8>, at: usize, change: fn(u8) -> u8| {
        bytes[at] = change(bytes[at]);
        bytes
    };
    let mut cases = vec![
        (changed(whole.clone(), FRAMES_AT + 10, |byte| byte ^ 1), "checksum mismatch"),
        (changed(whole.clone(), whole.len() - 12, |byte| byte ^ 1), "checksum mismatch"),
        (whole[..whole.len() - 1].to_vec(), "is not a valid backup: it is truncated"),
        ([&whole[..], b"\0"].concat(), "is not a valid backup"),
        (file_of(&frames[..frames.len() - 1]), "the end marker is missing"),
        (file_of(&[&frames[..1], &frames[2..]].concat()), "wrong section count"),
        (file_of(&frames[1..]), "is not a valid backup"),
    ];
    // No checksum covers the format in the file header.
    let relabelled = |release| changed(released_backup(release), FORMAT_AT, |_| NEWER);
    cases.extend(releases().map(|release| (relabelled(release), "its header says format")));
    for (backup, reason) in cases {
        let user = user_with(backup);
        let file = user.temporary().join("nightly.snapshot");
        fs::write(&file, "previous").unwrap();
        run(&user, "snapshot save nightly.snapshot").exits(1).prints_stderr(reason);
        assert_eq!(fs::read_to_string(&file).unwrap(), "previous");
        assert_eq!(user.leftovers(), [file]);
    }
}
