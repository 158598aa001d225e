use proptest::prelude::*;

use super::*;

fn of(url: &str) -> Result<(Endpoint, Credentials), String> {
    separate(Endpoint { url: url.to_owned(), ..Endpoint::default() }, None)
}

#[test]
fn login_is_taken_from_every_form_of_url() {
    for (url, shown, password) in [
        ("postgres://etl:p%40ss+1@db:5432/dw", "postgres://db:5432/dw", "p@ss+1"),
        ("Postgres://etl:p@s:s@[::1]/dw", "postgres://[::1]/dw", "p@s:s"),
        ("postgres:///dw?user=etl&host=/run&password=a+b", "postgres:///dw?host=/run", "a b"),
        ("jdbc:mysql://db/dw?password=a%26b&user=etl", "jdbc:mysql://db/dw", "a&b"),
        ("jdbc:sqlserver://db;user=etl;password=a@b;x=1", "jdbc:sqlserver://db;x=1", "a@b"),
        ("jdbc:oracle:thin:etl/\"a@b\"@//db:1521/dw", "jdbc:oracle:thin:@//db:1521/dw", "a@b"),
        ("jdbc:hive2://db/dw jars=a:b user=etl password=a%20b", "jdbc:hive2://db/dw", "a b"),
    ] {
        let (endpoint, taken) = of(url).unwrap();
        let found = (&*endpoint.url, endpoint.user.as_deref(), taken.password.as_deref());
        assert_eq!(found, (shown, Some("etl"), Some(password)));
    }
}

#[test]
fn other_credentials_are_hidden_and_restored_exactly() {
    for (url, shown) in [
        ("https://api/v1?api_key=a%2Fb&page=1", "https://api/v1?api_key=***&page=1"),
        ("jdbc:sqlserver://db; PWD={a;b}};c};x=1", "jdbc:sqlserver://db; PWD=***;x=1"),
        ("jdbc:db2://db:1/dw:password=a&b;", "jdbc:db2://db:1/dw:password=***;"),
        ("jdbc:teradata://db/A=1,PASSWORD=a;b,C=2", "jdbc:teradata://db/A=1,PASSWORD=***,C=2"),
        ("jdbc:hive2://a:1,b:1/;principal=hive/_HOST@CORP", ""),
        ("jdbc:mysql://db/dw?allowCleartextPasswords=true", ""),
        ("sqlite:/srv/a b@c.db?mode=rwc", ""),
    ] {
        let (endpoint, taken) = of(url).unwrap();
        assert_eq!(endpoint.url, if shown.is_empty() { url } else { shown });
        assert_eq!(taken.reveal(&endpoint.url), url);
        assert_eq!(of(&endpoint.url), Ok((endpoint, Credentials::default())));
    }
}

#[test]
fn uncertain_password_is_refused_without_being_repeated() {
    for url in [
        "postgres://etl:12/marker@db/dw",
        "postgres://etl:a#marker@db/dw",
        "postgres://etl:marker",
        "postgres://db/dw?password=a&marker",
        "postgres://etl:marker@db/dw?password=other",
        "jdbc:mysql://etl:marker;a=b@db/dw",
        "host=db password=marker",
        "etl:marker@db",
        "ssh://etl:marker@host",
    ] {
        assert!(!of(url).unwrap_err().contains("marker"), "{url}");
    }
}

#[test]
fn workflow_cannot_hold_the_password_of_a_jdbc_url() {
    for (url, is_valid) in [
        ("jdbc:sqlserver://${{ vars.host }};password=abc", false),
        ("jdbc:oracle:thin:etl/abc@db", false),
        ("jdbc:hive2://db password=abc", false),
        ("jdbc:hive2://db:1 user=a@b password=${{ secrets.PW }}", true),
    ] {
        let file = format!("tasks: [{{id: a, sql: {{connection: '{url}', query: select 1}}}}]");
        assert_eq!(crate::parse(&file, Some("w")).is_ok(), is_valid, "{url}");
    }
}

proptest! {
    #[test]
    fn raw_password_never_reaches_the_visible_part(middle in "[ -~é]{0,8}") {
        let shown = format!("{:?}", of(&format!("postgres://etl:first{middle}last@db/dw")));
        prop_assert!(!shown.contains("first") && !shown.contains("last"), "{}", shown);
    }

    #[test]
    fn hidden_values_match_their_marks(
        url in "(jdbc:x:|jdbc:oracle:thin:|https:)(//|password=|user=|key=|[=&;?@/:,{}é* a]){0,16}"
    ) {
        if let Ok((endpoint, taken)) = of(&url) {
            let marks = endpoint.url.matches(HIDDEN).count();
            prop_assert!(taken.is_empty() || marks == taken.hidden.len());
        }
    }
}
