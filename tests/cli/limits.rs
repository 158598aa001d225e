//! Input that is too deep or too large fails validation or its task, and the server stays up.

use crate::user::{Server, User};

#[test]
fn deep_input_does_not_stop_the_server() {
    let mut user = User::new();
    let mut server = Server::start(&mut user);

    let nested = "${% set s = namespace(v={}) %}${% for _ in range(9500) %}\
                  ${% set s.v = (s.v,) %}${% endfor %}${{ s.v ~ 1 }}";
    let file = user.file("nested.yaml", &format!("run: |\n  echo {nested}\n"));
    let ran = user.run(&format!("quorate submit {file} --wait")).exits(3);
    assert!(format!("{}{}", ran.out, ran.err).contains("nesting limit of 200 levels"), "{ran:#?}");

    let chain = format!("run: echo ${{{{ ds{} }}}}\n", " ~ ds".repeat(100_000));
    let mut aliases = "run: 'true'\nvars:\n  v0: &v0 []\n".to_owned();
    for at in 1..100 {
        let (open, close) = ("[".repeat(25), "]".repeat(25));
        aliases.push_str(&format!("  v{at}: &v{at} {open}*v{}{close}\n", at - 1));
    }
    for (text, limit) in [(chain, "depth limit of 1000"), (aliases, "nesting limit of 64 levels")] {
        let file = user.file("deep.yaml", &text);
        let local = user.run(&format!("quorate validate {file}"));
        assert!(local.code.is_some_and(|code| code != 0), "{:?}", local.code);
        assert!(format!("{}{}", local.out, local.err).contains(limit));
        let answer = validate(&server, &text);
        assert!(answer.contains(limit), "{answer}");
    }

    let file = user.file("fine.yaml", "run: echo ${{ [1] + [2] }}\n");
    user.run(&format!("quorate submit {file} --wait")).exits(0);
    assert!(server.child.try_wait().unwrap().is_none(), "the server is still running");
}

/// Posts a workflow to the validation endpoint, and returns the raw response.
fn validate(server: &Server, workflow: &str) -> String {
    use std::io::{Read as _, Write as _};
    let address = server.url.strip_prefix("http://").unwrap();
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let request = format!(
        "POST /v1/workflows/validate?name=deep HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: application/yaml\r\nContent-Length: {}\r\n\r\n{workflow}",
        workflow.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}
