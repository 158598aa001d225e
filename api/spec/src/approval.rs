//! The `approval` key: a task that waits for a person to approve it.

use std::collections::BTreeMap;

use quorate_expression::{Zone, is_template};
use quorate_model::Name;
use quorate_model::workflow::{Approval, OnTimeout, Param};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::params;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::template::Role;

/// Maximum size of the message, which is shown in lists.
const MESSAGE_BYTES_MAX: usize = 4 * 1024;

/// Maximum number of approvers (people or groups).
const APPROVERS_MAX: usize = 32;

pub(crate) static APPROVAL: Schema = Schema {
    what: "`approval`",
    pointer: "/$defs/approval",
    rules: shape! {
        /// A request for approval by a person.
        {
            "required": ["message"],
            "$defs": {
                "question": {"type": "string", "pattern": "[^ \\t\\r\\n]", "maxLength": 4096},
            },
        }
    },
    keys: keys! {
        /// Message shown to approvers.
        "message" | "prompt": {"$ref": "#/$defs/question"},
        /// Who may respond, in addition to admins: `user:NAME`, `oidc:NAME`, the name of a token,
        /// or `group:finance` for the users in that group and all tokens whose names start with
        /// `finance-`. Defaults to anyone who may control runs.
        "approvers": {
            "anyOf": [
                {"$ref": "#/$defs/short"},
                {"type": "array", "items": {"$ref": "#/$defs/short"}, "maxItems": 32},
            ],
        },
        /// Values that the approver enters: a type for each name, or declarations like workflow
        /// parameters.
        "inputs" | "input" [FreeForm]: {
            "type": "object", "maxProperties": 256,
            "propertyNames": {"pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$"},
            "additionalProperties": {"$ref": "#/$defs/param"},
        },
        /// How long to wait for a response.
        "timeout": {"$ref": "#/$defs/timeout"},
        /// What to do if nobody responds before the timeout.
        "on_timeout": {"enum": ["reject", "approve"], "default": "reject"},
    },
    later: &[],
    hints: &[],
};

/// Reads `approval: Publish?` or the mapping form.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Approval {
    let mut approval = Approval {
        message: String::new(),
        approvers: Vec::new(),
        inputs: BTreeMap::new(),
        timeout: None,
        on_timeout: OnTimeout::default(),
    };
    if let Value::Scalar(_) = item.node.value {
        approval.message = message(reader, item, index);
        return approval;
    }
    let Some(fields) = reader.fields(item.node, &item.path, &APPROVAL) else { return approval };
    if let Some(item) = reader.need(&fields, "message", "for example, add `message: Publish?`") {
        approval.message = message(reader, item, index);
    }
    if let Some(item) = fields.get("approvers") {
        reader.one_or_more(item, "a name or a list of names", |reader, item| {
            approval.approvers.extend(reader.short(item).map(str::to_owned));
        });
        if approval.approvers.len() > APPROVERS_MAX {
            let message = format!("more than {APPROVERS_MAX} approvers; use a group instead");
            reader.bad_value(item, Code::Limit, message);
        }
    }
    approval.inputs = fields.get("inputs").map(|item| inputs(reader, item)).unwrap_or_default();
    approval.timeout = fields.get("timeout").and_then(|item| reader.timeout(item));
    if let Some(item) = fields.get("on_timeout") {
        const CHOICES: [(&str, OnTimeout); 2] =
            [("reject", OnTimeout::Reject), ("approve", OnTimeout::Approve)];
        approval.on_timeout = reader.one_of(item, &CHOICES, "value for `on_timeout`");
        if approval.timeout.is_none() {
            let message = "`on_timeout` needs a `timeout`".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
        let open = approval.inputs.iter().find(|(_, input)| input.default.is_none());
        if let (OnTimeout::Approve, Some((name, _))) = (approval.on_timeout, open) {
            let message =
                format!("input `{name}` needs a `default` when `on_timeout` is `approve`");
            reader.bad_value(item, Code::Conflict, message);
        }
    }
    approval
}

fn message<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> String {
    let text = reader.text(item).unwrap_or("");
    if text.trim().is_empty() || text.len() > MESSAGE_BYTES_MAX {
        let message = format!("the approval message must be 1 to {MESSAGE_BYTES_MAX} bytes");
        reader.bad_value(item, Code::BadValue, message);
    }
    if quorate_expression::secrets(text).next().is_some() {
        reader.bad_value(
            item,
            Code::BadValue,
            "the approval message cannot contain a secret".to_owned(),
        );
    }
    reader.template(item, text, Role::Env(index));
    text.to_owned()
}

/// Reports misspelled type names, which would otherwise silently become string defaults.
fn reject_misspelled_types<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) {
    let Value::Map(entries) = &item.node.value else { return };
    for (key, node) in entries.iter() {
        let Value::Scalar(scalar) = &node.value else { continue };
        if params::kind_named(&scalar.text).is_none()
            && let Some(near) = params::kind_near(&scalar.text)
        {
            let (path, text) = (Path::Key(&item.path, &key.text), &scalar.text);
            let message = format!("{text:?} is not a valid input type");
            let help =
                format!("did you mean `{near}`? to set a default string, use {{default: {text}}}");
            reader.report.error_with_help(Code::BadValue, node.place, &path, message, help);
        }
    }
}

/// Reads inputs like workflow parameters. A bare type name declares a required input.
fn inputs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeMap<Name, Param> {
    let mut inputs = params::read(reader, item, &Zone::default());
    reject_misspelled_types(reader, item);
    for (name, input) in &mut inputs {
        let Some(default) = &input.default else { continue };
        if is_template(default.as_str()) {
            let message = format!("not supported yet: a template as the default of `{name}`");
            reader.bad_value(item, Code::NotSupportedYet, message);
        }
        let word = default.value().as_str().and_then(params::kind_named);
        if let Some(kind) = word {
            input.kind = kind;
            input.default = None;
        }
    }
    inputs
}
