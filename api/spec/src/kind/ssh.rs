//! The `ssh` task kind.

use std::ops::RangeInclusive;

use quorate_expression::is_template;
use quorate_model::workflow::SlotKind;
use serde_json::{Map, Value as Json, json};

use super::docker::argument;
use super::{Kind, Palette, Response, Runs, template};
use crate::connection::keys::instead_of;
use crate::diagnostic::Code;
use crate::exposure::{Destination, Exposure, Sent};
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, key, keys, shape};
use crate::template::Role;

/// Maximum number of entries in `options`.
const OPTIONS_MAX: usize = 64;

/// The valid values of `disconnect_timeout`, in seconds.
const DISCONNECT_SECONDS: RangeInclusive<u64> = 5..=86_400;

/// The options that the worker sets itself.
const RESERVED: [&str; 8] = [
    "BatchMode",
    "StrictHostKeyChecking",
    "NoHostAuthenticationForLocalhost",
    "ControlMaster",
    "ControlPath",
    "RequestTTY",
    "RemoteCommand",
    "LogLevel",
];

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Run a script on another machine over SSH.
        "ssh": {"$ref": "#/$defs/ssh"},
    },
    tables: &[&SSH],
    task_keys: &["user", "disconnect_grace"],
    runs: Runs::Job { slot: |_| SlotKind::Local, prerequisite: "the OpenSSH client on its PATH" },
    exposure: Exposure {
        env: Sent::All,
        destinations: &[
            Destination::Value("/host"),
            Destination::Value("/port"),
            Destination::Value("/user"),
            Destination::Value("/known_hosts"),
            Destination::Value("/config"),
            Destination::Value("/options"),
        ],
        scripts: &["/run"],
    },
    palette: Palette {
        label: "SSH",
        id: "ssh",
        value: r#"{"host": "host.example.com", "run": "echo hello"}"#,
        icon: "M2 3h12v8H2zM5.5 14h5M8 11v3M5 5.5L6.5 7 5 8.5",
    },
    read,
};

static SSH: Schema = Schema {
    what: "`ssh`",
    pointer: "/$defs/ssh",
    rules: shape!({
        "required": ["run"], "oneOf": [{"required": ["host"]}, {"required": ["connection"]}],
    }),
    keys: keys! {
        /// Named connection that supplies the host, the user and the key.
        "connection": {"$ref": "#/$defs/connection"},
        /// Host name, address, or alias from the SSH configuration.
        "host": {"type": "string", "examples": ["etl.example.com"]},
        /// Port of the SSH server.
        "port": {"type": "integer", "minimum": 1, "maximum": 65535, "default": 22},
        /// User on the host.
        "user" | "username": {"type": "string"},
        /// Private key, from a secret. The default is the keys of the worker's user.
        "key": {
            "type": "string", "pattern": "^\\$\\{\\{ *[a-z]+\\.[A-Za-z][A-Za-z0-9_.]* *\\}\\}$",
            "examples": ["${{ secrets.SSH_KEY }}"],
        },
        /// The host's public keys, as `known_hosts` lines. The default is the files of the worker's
        /// user.
        "known_hosts": {
            "anyOf": [
                {"type": "string", "pattern": "^[!-~]+ [!-~]+ [!-~][ -~\\n]*$"},
                {
                    "type": "string",
                    "pattern": "^\\$\\{\\{ *[a-z]+\\.[A-Za-z][A-Za-z0-9_.]* *\\}\\}$",
                },
            ],
        },
        /// SSH configuration file on the worker, or `none`.
        "config": {"type": "string"},
        /// Further OpenSSH options.
        "options": {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z0-9]+$"},
            "additionalProperties": {"$ref": "#/$defs/scalar"}, "maxProperties": 64,
            "examples": [{"ProxyJump": "bastion.example.com"}],
        },
        /// Time without a heartbeat from the worker after which the host stops the script.
        "disconnect_timeout": {"$ref": "#/$defs/timeout", "default": "1m"},
        /// Script that runs on the host.
        "run" | "command" | "script": {"type": "string", "pattern": "\\S"},
    },
    later: &[],
    hints: &[
        ("env", "put `env` on the task, next to `ssh`"),
        ("password", "passwords are not supported; use `key: ${{ secrets.SSH_KEY }}`"),
        ("workdir", "start the script with `cd`"),
    ],
};

/// Reads `ssh`. Returns the parameters for the worker.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    _: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &SSH) else { return params };
    let mut put = |key: &str, value: Option<Json>| {
        params.extend(value.map(|value| (key.to_owned(), value)));
    };
    let get = |key| fields.get(key);
    put("connection", instead_of(reader, &fields, &["host", "port"], index).map(Json::from));
    let help = "for example: `host: etl.example.com`";
    let host = if get("connection").is_some() { None } else { reader.need(&fields, "host", help) };
    for (key, item) in [("host", host), ("user", get("user")), ("config", get("config"))] {
        put(key, item.and_then(|item| argument(reader, item, Role::Shell(index))).map(Json::from));
    }
    let run = reader.need(&fields, "run", "set it to the script that runs on the host");
    put("run", run.map(|item| reader.script(item, index).into()));
    put("port", get("port").and_then(|item| port(reader, item)));
    put("key", get("key").and_then(|item| key(reader, item, index)));
    put("known_hosts", get("known_hosts").and_then(|item| known_hosts(reader, item, index)));
    put("options", get("options").map(|item| options(reader, item, index)));
    put("disconnect_seconds", get("disconnect_timeout").and_then(|item| seconds(reader, item)));
    params
}

/// Whether a connection may pass an option of this name to OpenSSH.
pub(crate) fn is_openssh_option(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && !RESERVED.iter().any(|reserved| reserved.eq_ignore_ascii_case(name))
}

fn port<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Json> {
    let port = reader.whole(item, u16::MAX.into())?;
    if port == 0 {
        reader.bad_value(item, Code::BadValue, "`port` must be from 1 to 65535".to_owned());
    }
    Some(port.into())
}

fn key<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<Json> {
    let text = template(reader, item, index)?;
    if !is_template(text) {
        let message = "`key` must take the private key from a secret".to_owned();
        let help = "use `key: ${{ secrets.SSH_KEY }}`, or `options: {IdentityFile: PATH}` for a \
                    file on the worker";
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    }
    Some(text.into())
}

fn known_hosts<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<Json> {
    let text = template(reader, item, index)?;
    if !is_template(text) && text.split_whitespace().count() < 3 {
        let message = "`known_hosts` must contain lines of the form HOST TYPE KEY".to_owned();
        let help = "paste the output of `ssh-keyscan HOST`, or use \
                    `options: {UserKnownHostsFile: PATH}` for a file on the worker";
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    }
    Some(text.into())
}

fn options<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let mut options = Map::new();
    for (key, node) in reader.entries_up_to(OPTIONS_MAX, item, "a mapping of OpenSSH options") {
        let (name, path) = (key.text.as_ref(), Path::Key(&item.path, &key.text));
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            let message = format!("{name:?} is not the name of an OpenSSH option");
            reader.report.error(Code::BadName, key.place, &path, message);
        } else if RESERVED.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
            let message = format!("`{name}` cannot be changed, because the worker sets it");
            let help = "remove it; to trust a new host, set `known_hosts`";
            reader.report.error_with_help(Code::Conflict, key.place, &path, message, help);
        }
        let text = argument(reader, Item { node, key: Some(key), path }, Role::Shell(index));
        options.extend(text.map(|text| (name.to_owned(), json!(text))));
    }
    options.into()
}

fn seconds<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Json> {
    let seconds = reader.timeout(item)?.0.div_ceil(1_000);
    if !DISCONNECT_SECONDS.contains(&seconds) {
        let message = "`disconnect_timeout` must be from 5s to 1d".to_owned();
        reader.bad_value(item, Code::Limit, message);
    }
    Some(seconds.into())
}
