//! The editor's form, and the files that its page loads.

use std::collections::BTreeSet;

use axum::http::Method;

use crate::site::{Answer, Site};

const FILE: &str = "name: notes\ntasks:\n  - {id: a, run: one}\n";
const PAGE: &str = "/workflows/notes/edit";

/// Submits the page's hidden fields with `source`, whose line breaks a browser sends as CRLF.
async fn save(site: &Site, page: &str, source: &str) -> Answer {
    let hidden = page.split("<input type=\"hidden\" name=\"").skip(1).map(|rest| {
        let (name, rest) = rest.split_once("\" value=\"").unwrap();
        (name, rest.split_once('"').unwrap().0)
    });
    let body = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(hidden)
        .append_pair("source", &source.replace('\n', "\r\n"))
        .finish();
    let form = ("content-type", "application/x-www-form-urlencoded");
    site.send(Method::POST, PAGE, &[form], body).await
}

#[tokio::test]
async fn saved_file_keeps_its_line_endings() {
    for ending in ["\n", "\r\n"] {
        let site = Site::new();
        let stored = FILE.replace('\n', ending);
        site.put_yaml("/v1/workflows/notes", &[], stored.as_str()).await.is(201);
        let saved = save(&site, &site.page(PAGE).await, &FILE.replace("one", "two")).await;
        assert_eq!(saved.status, 303, "{}", saved.text);
        let workflow = site.get("/v1/workflows/notes").await.is(200);
        assert_eq!(workflow["source"], stored.replace("one", "two"));
    }
}

#[tokio::test]
async fn text_survives_the_deletion_of_the_workflow() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/notes", &[], FILE).await.is(201);
    let page = site.page(PAGE).await;
    let deleted = site.send(Method::DELETE, "/v1/workflows/notes", &[], "").await;
    assert_eq!(deleted.status, 204, "{}", deleted.text);
    let mine = FILE.replace("one", "mine");
    let page = save(&site, &page, &mine).await.text;
    assert!(page.contains("Saving again creates") && page.contains("run: mine"), "{page}");
    assert_eq!(save(&site, &page, &mine).await.status, 303);
    assert_eq!(site.get("/v1/workflows/notes").await.is(200)["source"], mine);
}

/// Imports must be relative to work under a path prefix.
#[tokio::test]
async fn every_module_of_the_editor_is_served_and_only_its_page_loads_them() {
    let site = Site::new();
    assert!(site.page("/new").await.contains("src=\"/assets/editor/main.js\""));
    assert!(!site.page("/workflows").await.contains("/assets/editor/"));
    let (mut wanted, mut seen) = (vec!["editor/main.js".to_owned()], BTreeSet::new());
    while let Some(name) = wanted.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        let module = site.get(&format!("/assets/{name}")).await;
        assert_eq!(module.status, 200, "{name} is not among the assets");
        assert_eq!(module.header("cache-control"), Some("no-cache"), "{name}");
        let starts = |line: &&str| line.starts_with("import ") || line.starts_with("} from ");
        for path in module.text.lines().filter(starts).filter_map(|line| line.split('\'').nth(1)) {
            let sibling = path.strip_prefix("./").map(|file| format!("editor/{file}"));
            let parent = path.strip_prefix("../").map(str::to_owned);
            wanted.push(sibling.or(parent).unwrap_or_else(|| panic!("{name} imports {path}")));
        }
    }
    assert!(seen.contains("editor/vendor.js") && seen.contains("editor/canvas.js"), "{seen:?}");
    let licences = site.get("/assets/editor/vendor-licenses.txt").await.text;
    assert!(licences.contains("@codemirror/view") && licences.contains("Copyright"), "{licences}");
}
