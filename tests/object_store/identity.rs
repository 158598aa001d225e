//! ID tokens in place of stored keys: for the bucket, and for CI.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_test_support::issuer::Issuer;
use quorate_test_support::skip::skipped;
use quorate_test_support::user::{Server, User, until};
use serde_json::json;

use crate::harness::{Node, await_uploads, minio};

#[test]
fn bucket_takes_a_web_identity_token_that_tasks_cannot_read() {
    let Some(mut minio) = minio() else { return skipped() };
    let issuer = Issuer::start();
    minio.kill();
    minio.env = vec![
        (
            "MINIO_IDENTITY_OPENID_CONFIG_URL",
            format!("{}/.well-known/openid-configuration", issuer.url),
        ),
        ("MINIO_IDENTITY_OPENID_CLIENT_ID", "lake".to_owned()),
        ("MINIO_IDENTITY_OPENID_ROLE_POLICY", "readwrite".to_owned()),
    ];
    minio.resume();
    // MinIO derives the role from the client ID.
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, b"lake");
    let role = format!("arn:minio:iam:::role/{}", URL_SAFE_NO_PAD.encode(digest));
    let mut node = Node::new();
    let token = node.user.file("token", &issuer.token(&json!({"aud": "other"})));
    let keys = node
        .user
        .file("s3.keys", &format!("web_identity_token_file = {token}\nrole_arn = {role}\n"));
    let store =
        format!("--object-store-endpoint {} --object-store-credentials {keys}", minio.endpoint);
    let inspect = format!("snapshot inspect s3://lake/prod {store}");
    let is_refused = |err: &str| err.contains("gave no keys") && err.contains("400");
    until("MinIO refuses the audience", || {
        is_refused(&node.run(&inspect).exits(1).err).then_some(())
    });

    let valid = issuer.token(&json!({"aud": "lake"}));
    node.user.file("token", &valid);
    node.start(&format!("--object-store s3://lake/prod {store}"));
    let run = node.succeed("peek", &format!("run: cat {token} || true; echo done"));
    await_uploads(&[&node]);
    assert!(minio.keys().iter().any(|key| key.contains(&run)), "{:?}", minio.keys());
    assert!(!node.run(&format!("logs {run}")).exits(0).prints("done").out.contains(&valid));
}

#[test]
fn ci_job_of_the_named_repository_signs_in_until_the_token_is_revoked() {
    let (mut user, issuer, stranger) = (User::new(), Issuer::start(), Issuer::start());
    let (_server, admin) = Server::strict_with_flags(&mut user, &["--http-allow", "127.0.0.1/32"]);
    let as_admin = |words: &str| user.run(&format!("quorate {words} --token {admin}"));
    as_admin("namespace create sales").exits(0);
    let create = format!("token create ci -n sales --role author --issuer {}", issuer.url);
    let create = create.replace(" -n ", " --namespace ") + " --claim ref=refs/heads/main";
    as_admin(&create).exits(1).prints_stderr("must identify the repository");
    let audience = as_admin(&format!("{create} --claim repository_id=42")).exits(0).word();

    let claims = |changes: serde_json::Value| {
        let mut all = json!({"aud": audience, "repository_id": 42, "ref": "refs/heads/main"});
        all.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        all
    };
    let exchange =
        |token: &str| user.run_with_stdin("quorate token exchange ci --namespace sales", token);
    for (token, reason) in [
        (
            issuer.token(&claims(json!({"repository_id": 43}))),
            "repository_id of the ID token is 43",
        ),
        (issuer.token(&claims(json!({"ref": "refs/heads/x"}))), "claim ref"),
        (issuer.token(&claims(json!({"aud": "sts.amazonaws.com"}))), "for the audience quorate:"),
        (issuer.token(&claims(json!({"exp": 1_000}))), "expired"),
        (stranger.token(&claims(json!({"iss": issuer.url}))), "signature"),
    ] {
        let refused = exchange(&token).prints_stderr(reason);
        assert!(refused.code != Some(0) && refused.out.is_empty(), "{refused:?}");
    }

    let short = exchange(&issuer.token(&claims(json!({})))).exits(0).word();
    let as_job = |words: &str| user.run(&format!("quorate {words} --token {short}"));
    as_job("apply examples/hello.quorate.yaml --namespace sales").exits(0);
    assert_ne!(as_job("apply examples/hello.quorate.yaml --namespace default").code, Some(0));
    as_admin("audit --namespace sales").exits(0).prints("sign-in");
    as_admin("token revoke ci --namespace sales --yes").exits(0);
    as_job("ls --namespace sales").prints_stderr("unknown token");
}

#[test]
fn issuer_is_contacted_only_where_the_egress_policy_allows() {
    let (mut user, issuer) = (User::new(), Issuer::start());
    let (_server, admin) = Server::strict(&mut user);
    let create =
        format!("quorate token create ci --role author --issuer {} --claim sub=job", issuer.url);
    let audience = user.run(&format!("{create} --token {admin}")).exits(0).word();
    let token = issuer.token(&json!({"aud": audience}));
    let refused = user.run_with_stdin("quorate token exchange ci --timeout 2s", &token);
    assert_ne!(refused.prints_stderr("--http-allow").code, Some(0));
}
