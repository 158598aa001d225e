//! Sign-in through a real OpenLDAP server.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use quorate_test_support::machine::which;
use quorate_test_support::ports;
use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use crate::user::{Running, Server, User, until};

const PASSWORD: &str = " pä*ss(w)ord\\ ";
const ODD: &str = "o*(d){user}{dn}";

struct Slapd {
    _process: Running,
    _folder: User,
    ldap: String,
    ldaps: String,
    ca: String,
}

fn entries() -> String {
    let password = quorate_api::encoding::to_base64(PASSWORD.as_bytes());
    let person = |cn: &str, uid: &str| {
        format!(
            "dn: cn={cn},o=co\nobjectClass: inetOrgPerson\ncn: {cn}\nsn: s\nuid: {uid}\n\
             userPassword:: {password}\n\n"
        )
    };
    let group = |cn: &str, member: &str| {
        format!(
            "dn: cn={cn},o=co\nobjectClass: groupOfNames\ncn: {cn}\nmember: cn={member},o=co\n\n"
        )
    };
    [
        "dn: o=co\nobjectClass: organization\no: co\n\n".to_owned(),
        ["search", "root", "seller", "用户", ODD].map(|name| person(name, name)).concat(),
        person("first", "twin") + &person("second", "twin"),
        group("platform", "root") + &group("sales", "seller"),
        group("staff", ODD) + &group("运维", "用户"),
    ]
    .concat()
}

impl Slapd {
    /// The server demands TLS, and accepts an empty password as Active Directory does.
    fn start(certified_host: &str) -> Option<Self> {
        let program = which("slapd").or_else(|| missing("slapd"))?;
        let folder = User::new();
        let made = rcgen::generate_simple_self_signed([certified_host.to_owned()]).expect("a key");
        let ca = folder.file("cert.pem", &made.cert.pem());
        let key = folder.file("key.pem", &made.signing_key.serialize_pem());
        let schemas = ["core", "cosine", "inetorgperson"]
            .map(|name| format!("include /etc/ldap/schema/{name}.schema\n"));
        let (schemas, home) = (schemas.concat(), folder.home.path().display());
        let config = format!(
            "{schemas}TLSCertificateFile {ca}\nTLSCertificateKeyFile {key}\nallow bind_anon_dn\n\
             security tls=1\ndatabase ldif\nsuffix o=co\ndirectory {home}\n\
             access to * by dn=cn=search,o=co read by * auth\n"
        );
        let (config, ldif) =
            (folder.file("slapd.conf", &config), folder.file("entries", &entries()));
        Running::of(Command::new(&program).args(["-Ta", "-f", &config, "-l", &ldif]))
            .ends()
            .exits(0);
        let [plain, secure] = [(); 2].map(|()| ports::reserve(Ipv4Addr::LOCALHOST));
        let (ldap, ldaps) = (format!("ldap://{plain}"), format!("ldaps://{secure}"));
        let urls = format!("{ldap} {ldaps}");
        let process = Running::of(Command::new(program).args(["-d0", "-f", &config, "-h", &urls]));
        until("slapd listens", || TcpStream::connect(secure).ok());
        Some(Self { _process: process, _folder: folder, ldap, ldaps, ca })
    }

    fn settings(&self, urls: &[&str]) -> String {
        format!(
            "urls = {urls:?}\nca_cert = '{}'\nbind_dn = 'cn=search,o=co'\n\
             bind_password = '{PASSWORD}'\nuser_base = 'o=co'\ngroup_base = 'o=co'\n\
             groups.platform.role = 'admin'\ngroups.staff.role = 'viewer'\n\
             groups.'运维'.role = 'operator'\n",
            self.ca
        )
    }
}

struct Site {
    server: Server,
    user: User,
    admin: String,
}

impl Site {
    fn start(settings: &str) -> Self {
        let mut user = User::new();
        let file = user.file("ldap.toml", settings);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("the file exists");
        let (server, admin) = Server::strict_with_flags(&mut user, &["--ldap", &file]);
        Self { server, user, admin }
    }

    fn request(&self, path: &str, header: &str, more: &[&str]) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-qs", "--noproxy", "*", "-H", header, &format!("{}{path}", self.server.url)]);
        serde_json::from_str(&Running::of(curl.args(more)).ends().out).expect("the API sends JSON")
    }

    /// Returns the name and the role of the new session, or the error.
    fn sign_in(&self, user: &str, password: &str) -> String {
        let body = json!({"user": user, "password": password}).to_string();
        let made = self.request("/v1/sessions", "Content-Type: application/json", &["-d", &body]);
        let Some(token) = made["token"].as_str() else { return made["detail"].to_string() };
        let me = self.request("/v1/auth/me", &format!("Authorization: Bearer {token}"), &[]);
        format!("{} {}", me["name"], me["role"]).replace('"', "")
    }

    #[track_caller]
    fn refuses(&self, user: &str, password: &str, why: &str) {
        let answer = self.sign_in(user, password);
        assert!(answer.contains(why), "{user:?} with {password:?}: {answer}");
    }
}

#[test]
fn only_the_right_name_and_password_sign_in() {
    let Some(slapd) = Slapd::start("127.0.0.1") else { return skipped() };
    for url in [&slapd.ldap, &slapd.ldaps] {
        let site = Site::start(&slapd.settings(&[&format!("ldap://{}", ports::closed()), url]));
        assert_eq!(site.sign_in("ROOT", PASSWORD), "ldap:root admin");
        assert_eq!(site.sign_in("用户", PASSWORD), "ldap:用户 operator");
        assert_eq!(site.sign_in(ODD, PASSWORD), format!("ldap:{ODD} viewer"));
        for password in ["", "\0", PASSWORD.trim()] {
            site.refuses("root", password, "wrong user name or password");
        }
        for name in ["", "*", "ro*", "root)(uid=*", "\\72oot", "root\0", " root", "ｒoot", "nobody"]
        {
            site.refuses(name, PASSWORD, "wrong user name or password");
        }
        site.refuses("twin", PASSWORD, "several entries");
        let guesses = ["Root", "rOot", "roOt", "rooT", "ROot", "rOOt"]
            .map(|name| site.sign_in(name, "guess"));
        assert!(guesses.concat().contains("too many failed"), "{guesses:?}");
    }
}

#[test]
fn the_console_signs_in_through_the_directory() {
    let both = Slapd::start("127.0.0.1").zip(quorate_test_support::browser::Browser::start());
    let Some((slapd, browser)) = both else { return skipped() };
    let site = Site::start(&slapd.settings(&[&slapd.ldaps]));
    browser.open(&format!("{}/runs", site.server.url));
    browser.type_text("[name=user]", "用户");
    browser.type_text("[name=password]", &format!("{PASSWORD}\u{e007}"));
    browser.until("/ldap:用户\\s*operator/.test(document.querySelector('.me')?.innerText)");
    assert_eq!(browser.text("h1"), "Runs");
}

#[test]
fn group_gets_a_namespace_and_a_local_user_survives_an_outage() {
    let Some(slapd) = Slapd::start("127.0.0.1") else { return skipped() };
    let mut site = Site::start(&slapd.settings(&[&slapd.ldaps]));
    site.user.address.clear();
    let (user, url) = (&site.user, &site.server.url);
    let admin = format!("quorate --address {url} --token {}", site.admin);
    let login = || {
        user.run_with_stdin(
            &format!("quorate login co {url} --user seller"),
            &format!("{PASSWORD}\n"),
        )
    };
    login().prints_stderr("the directory lists \"sales\"");
    user.run(&format!("{admin} namespace create sales")).exits(0);
    user.run(&format!("{admin} namespace member set sales group:sales --role author")).exits(0);
    login().exits(0);
    user.run("quorate --namespace sales variable set region eu").exits(0);
    user.run("quorate --namespace default variable set region eu").exits(8);
    user.run(&format!("{admin} --namespace sales audit")).exits(0).prints("ldap:seller");
    user.run(&format!("{admin} session revoke --who ldap:seller")).exits(0);
    user.run("quorate whoami").exits(8);

    user.run_with_stdin(&format!("{admin} user create root --role viewer"), "a local password\n")
        .exits(0);
    site.refuses("root", PASSWORD, "wrong user name or password");
    drop(slapd);
    assert_eq!(site.sign_in("root", "a local password"), "user:root viewer");
    login().prints_stderr("cannot use the LDAP directory");
}

#[test]
fn wrong_settings_and_certificates_name_the_cause() {
    let Some(slapd) = Slapd::start("127.0.0.1") else { return skipped() };
    let other = Slapd::start("other.invalid").unwrap();
    let good = slapd.settings(&[&slapd.ldap]);
    for (settings, why) in [
        (good.replace(&slapd.ca, &other.ca), "certificate"),
        (other.settings(&[&other.ldaps]), "certificate"),
        (good.replace(PASSWORD, "stale"), "bind_password"),
        (good.replace("user_base = '", "user_base = 'ou=x,"), "user_base"),
        (good.replace("group_base = '", "group_base = 'ou=x,"), "group_base"),
        (format!("{good}group_attribute = 'dn'"), "cn=platform,o=co"),
    ] {
        Site::start(&settings).refuses("root", PASSWORD, why);
    }
}
