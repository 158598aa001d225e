//! The server's configuration file.

use serde_json::{Value, json};

use crate::user::{Server, User, until};

#[test]
fn flags_override_the_config_file() {
    let mut user = User::new();
    let data = user.home.path().join("told");
    let file = format!(
        "dev = true\ndata = {data:?}\nlisten = \"127.0.0.1:0\"\nname = \"filed\"\nslots = 3\n\
         labels = {{ disk = \"ssd\" }}\n"
    );
    let file = user.file("quorate.toml", &file);
    let mut command = user.command(&format!("quorate server --config {file} --slots 5"));
    let _server = Server::of(&mut user, &mut command);
    let worker = until("the worker registers", || {
        let listed = user.run("quorate ls workers -o json").exits(0).out;
        let listed: Value = serde_json::from_str(&listed).unwrap();
        listed["items"].get(0).cloned()
    });
    let actual = (&worker["name"], &worker["slots"], &worker["labels"]["disk"]);
    assert_eq!(actual, (&json!("filed"), &json!(5), &json!("ssd")), "{worker}");
    assert!(data.join("worker").exists());
}

#[test]
fn an_unknown_config_key_prevents_startup() {
    let user = User::new();
    let file = user.file("quorate.toml", "lisen = \"127.0.0.1:0\"\n");
    user.run(&format!("quorate server --config {file}"))
        .exits(1)
        .prints_stderr("lisen")
        .prints_stderr(&file);
}
