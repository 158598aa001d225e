//! The switcher, and a team's way through the console.

use quorate_test_support::skip::skipped;
use serde_json::json;

use crate::browser::{Browser, ENTER};
use crate::user::{Server, User};

/// Follows the links from the home page. Returns the pages that fail, show `default` or leave the
/// namespace, and the number of pages. The API docs belong to no namespace.
const CRAWL: &str = "(async () => { \
     const seen = new Map([['', location.origin + '/?namespace=销售']]), wrong = []; \
     for (const url of seen.values()) { \
       const answer = await fetch(url), text = await answer.text(); \
       const page = new DOMParser().parseFromString(text, 'text/html'); \
       if (!answer.ok || text.includes('of_default') || page.body.dataset.namespace != '销售') \
         wrong.push(`${answer.status} ${url}`); \
       for (const link of page.querySelectorAll('a[href^=\"/\"]:not([href^=\"/v1/\"])')) { \
         const next = new URL(link.getAttribute('href'), url); \
         const key = next.pathname + [...next.searchParams.keys()].sort(); \
         if (!seen.has(key) && next.pathname != '/docs') seen.set(key, next.href) } } \
     return [wrong, seen.size] })()";

const DAILY: &str = "name: daily\nschedule: 0 9 29 2 *\ntasks: [{id: a, wait: 1ms}, {id: b, needs: a, wait: 1ms}]\n";

fn submit(browser: &Browser, field: &str, text: &str, shown: &str) {
    browser.type_text(field, &format!("{text}{ENTER}"));
    browser.until(&format!("document.querySelector('main')?.innerText.includes('{shown}')"));
}

#[test]
fn team_works_in_its_own_namespace() {
    let Some(browser) = Browser::start() else { return skipped() };
    let mut user = User::new();
    let (server, token) = Server::strict(&mut user);
    let admin = |line: &str| user.run(&format!("quorate --token {token} {line}")).exits(0);
    let open = |path: &str| browser.open(&format!("{}{path}", server.url));
    admin(&format!("apply -f {}", user.file("a.yaml", &DAILY.replace("daily", "of_default"))));
    admin("variable set of_default 1");

    open("/users");
    submit(&browser, "[name=token]", &token, "No local users");
    browser.click("[id='/users'] option[value='']");
    browser.type_text("[id='/users'] [name=password]", "a long password");
    submit(&browser, "[id='/users'] [name=name]", "seller", "seller");
    open("/namespaces");
    submit(&browser, "[id='/namespaces/create'] [name=name]", "销售", "销售");
    browser.click("#switcher li:last-child a");
    browser.until("document.querySelector('h1')?.innerText == 'Namespace 销售'");
    browser.click("[id='/namespaces/add'] option:last-child");
    submit(&browser, "[id='/namespaces/add'] [name=who]", "user:seller", "user:seller");
    submit(&browser, "[id='/namespaces/grant'] [name=to]", "default", "Revoke");
    browser.type_text("[name='quotas.slots']", &format!("7{ENTER}"));
    browser.until("!!document.querySelector('[name$=slots][value=\"7\"]')");
    assert_eq!(browser.check_both_themes("namespaces"), Vec::<String>::new());
    browser.click("#grants summary.grave");
    browser.click("#grants details[open] button");
    browser.until("document.body.innerText.includes('No grants')");

    browser.click("[data-go=v]");
    browser.type_text("[id='/settings/variables'] [name=value]", "eu");
    submit(&browser, "[id='/settings/variables'] [name=name]", "region", "v1");
    assert_eq!(browser.text("#variables td.name"), "region");
    browser.click("[data-go=w]");
    browser.click("a[href^='/new']");
    browser.until("document.body.dataset.editor == 'ready'");
    browser.click("#save");
    browser.click("#review[open] #confirm:enabled");
    browser.until("decodeURIComponent(location.pathname) == '/workflows/销售::hello'");
    browser.click("[data-go=w]");
    browser.type_text("form[role=search] [name=q]", &format!("l{ENTER}"));
    browser.until("location.search.includes('q=l') && document.body.dataset.namespace == '销售'");
    let of_default = admin("variable ls").out + &admin("get workflows").out;
    assert!(!of_default.contains("region") && !of_default.contains("hello"), "{of_default}");

    admin(&format!("--namespace 销售 apply -f {}", user.file("b.yaml", DAILY)));
    browser.click(".me button");
    browser.type_text("#password [name=user]", "seller");
    browser.type_text("#password [name=password]", &format!("a long password{ENTER}"));
    browser.click("[data-go=w]");
    browser.click("a[href$='daily/run']");
    browser.click("form.sheet button.main");
    browser.until("document.querySelector('#node-b')?.dataset.state == 'succeeded'");
    let crawled = browser.value(CRAWL);
    assert_eq!(crawled[0], json!([]));
    assert!(crawled[1].as_u64() > Some(30), "{crawled}");
}
