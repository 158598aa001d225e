//! Services that have only the older call for listing a bucket.

use std::collections::BTreeMap;

use quorate_test_support::site::{Site, ok};

use crate::harness::Node;

/// Holds 1,200 objects `in/NNNNN.csv` and `in/z.done`. It pages by
/// `marker`, and either ignores or refuses `list-type=2`.
fn old_service(refuses: bool) -> Site {
    let files = (0..1_200).map(|at| format!("in/{at:05}.csv")).chain(["in/z.done".to_owned()]);
    let keys: Vec<String> = files.collect();
    Site::start(move |request| {
        let query = request.path.split_once('?').map_or("", |(_, query)| query);
        let query: BTreeMap<_, _> = url::form_urlencoded::parse(query.as_bytes()).collect();
        if refuses && query.contains_key("list-type") {
            return (501, Vec::new(), "<Error><Code>NotImplemented</Code></Error>".to_owned());
        }
        let text = |name: &str| query.get(name).map_or("", |value| value);
        let rest = keys.iter().filter(|key| key.starts_with(text("prefix")));
        let rest: Vec<_> = rest.filter(|key| key.as_str() > text("marker")).collect();
        let object = |key: &&String| {
            let modified = "<LastModified>2026-12-29T00:00:00.000Z</LastModified>";
            format!("<Contents><Key>{key}</Key><Size>1</Size>{modified}</Contents>")
        };
        let page: Vec<_> = rest.iter().take(1_000).map(object).collect();
        let (more, page) = (rest.len() > page.len(), page.concat());
        ok(&format!("<ListBucketResult><IsTruncated>{more}</IsTruncated>{page}</ListBucketResult>"))
    })
}

#[test]
fn sensor_finds_an_object_on_the_second_page() {
    let node = Node::started("--http-allow 127.0.0.1/32");
    for refuses in [false, true] {
        let endpoint = old_service(refuses).url("");
        let set =
            "quorate connection set lake s3://lake --user id --password-stdin --option endpoint";
        node.user.run_with_stdin(&format!("{set}={endpoint}"), "secret-key").exits(0);
        let sensor = "{id: done, wait: {file: {connection: lake, path: /in/*.done}, timeout: 20s}}";
        node.succeed("listing", &format!("tasks: [{sensor}]"));
    }
}

#[tokio::test]
async fn object_store_lists_every_page() {
    use std::os::unix::fs::PermissionsExt as _;

    use quorate_runtime::bucket::{Bucket, S3Settings};

    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, "aws_access_key_id = id\naws_secret_access_key = key\n").unwrap();
    std::fs::set_permissions(&keys, std::fs::Permissions::from_mode(0o600)).unwrap();
    for refuses in [false, true] {
        let (endpoint, credentials) =
            (Some(old_service(refuses).url("")), Some(keys.path().into()));
        let settings = S3Settings { endpoint, credentials, ..S3Settings::default() };
        let bucket = Bucket::open("s3://lake".parse().unwrap(), &settings).unwrap();
        assert_eq!(bucket.sizes("in").await.unwrap().len(), 1_201);
    }
}
