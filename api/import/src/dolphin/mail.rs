//! A query with `sendEmail` gets a task with `uses: email` for each mailbox of its alert group.

use super::context::Context;
use super::fields::{self, Fields};
use super::model::AlertInstance;
use super::text::{self, Text};
use crate::names::{self, Unique};
use crate::report::NeedKind;
use crate::yaml::{Map, literal};

/// The artifact of a query that became a `copy`.
pub(super) const FILE: &str = "result.csv";

/// The outputs of a query that stayed a `sql` task.
pub(super) const ROWS: &str = "mailed_rows";
pub(super) const COLUMNS: &str = "mailed_columns";

/// The most rows in a table without an attachment, and beside one.
const TABLE_ROWS: (u64, u64) = (10_000, 1_000);

/// The characters of a title that go into the attachment's name, which has a limit.
const NAME_CHARS_MAX: usize = 150;

/// The way by which the rows reach the mail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    File,
    /// With the row limit of the query, if a result can reach it.
    Outputs(Option<u64>),
}

/// A mail server, and the inputs that address a mail.
pub(super) struct Mailbox {
    connection: String,
    addresses: Map,
    /// DolphinScheduler's `showType`, in lower case.
    show_type: String,
}

/// Returns the places to which a query's result is mailed, and reports those that are lost.
pub(super) fn mailboxes(context: &mut Context<'_, '_>, params: &Fields) -> Vec<Mailbox> {
    let (group, receivers) = (fields::code(params.get("groupId")), params.word("receivers"));
    if !params.flag("sendEmail") && (params.has("sendEmail") || receivers.is_empty()) {
        return Vec::new();
    }
    let installation = context.catalog.installation;
    // The API shows one task for each task of the definition.
    if installation.is_live || group.is_empty() && receivers.is_empty() {
        context.needs_work("the query's result is not sent by email");
        return Vec::new();
    }
    let show_type = params.word("showType").to_lowercase();
    // Before alert groups, the task had the addresses, and the server had one mail account.
    if group.is_empty() {
        let mut addresses = Map::new().with("to", literal(&receivers));
        addresses.set_nonempty("cc", literal(&params.word("receiversCc")));
        return vec![Mailbox { connection: ask_for_server(context, "mail"), addresses, show_type }];
    }
    let Some(ids) = installation.alert_groups.get(&group) else {
        let name = names::identifier(&format!("alert_group_{group}_to"));
        let purpose = format!("the email addresses of the alert group {group}, with commas");
        context.notes.need(NeedKind::Variable, &name, purpose);
        let addresses = Map::new().with("to", Text::value(format!("vars.{name}")).template());
        return vec![Mailbox { connection: ask_for_server(context, "mail"), addresses, show_type }];
    };
    let instances: Vec<_> =
        ids.iter().filter_map(|id| installation.alert_instances.get_key_value(id)).collect();
    if instances.is_empty() {
        context
            .note(format!("the alert group {group} has no alert instance, so nobody is notified"));
    }
    instances.into_iter().filter_map(|(id, instance)| of_instance(context, id, instance)).collect()
}

fn ask_for_server(context: &mut Context<'_, '_>, name: &str) -> String {
    let purpose = "the mail server: a URL such as smtp://HOST:587?from=NAME%40DOMAIN, with --user";
    context.notes.need(NeedKind::Connection, name, purpose);
    name.to_owned()
}

/// Declares the connection of an email instance.
fn of_instance(
    context: &mut Context<'_, '_>,
    id: &str,
    instance: &AlertInstance,
) -> Option<Mailbox> {
    if !instance.is_mailbox() {
        let name = &instance.name;
        context.needs_work(format!("the query's result is not sent to the alert instance {name}"));
        return None;
    }
    let shared = &mut *context.shared;
    let claim = || shared.connection_names.claim(&names::workflow(&instance.name));
    let name = shared.mail_servers.entry(id.to_owned()).or_insert_with(claim).clone();
    let (host, port) = (instance.get("serverhost"), instance.get("serverport"));
    let mut connection =
        Map::new().with("url", format!("smtp://{host}:{port}?tls={}", instance.tls()));
    if instance.logs_in() {
        connection.set("user", instance.get("user"));
        connection
            .set("secret", context.alert_secret(id, instance, "password", "its SMTP password"));
    }
    let probe = Map::new().with("connections", Map::new().with(&name, connection.clone()));
    if quorate_spec::project::read_project(&probe.to_document()).is_ok() {
        context.shared.settings.connections.insert(name.clone(), connection);
    } else {
        ask_for_server(context, &name);
    }
    let address = |key| literal(instance.get(key));
    let mut addresses = Map::new().with("from", address("sender")).with("to", address("receivers"));
    addresses.set_nonempty("cc", address("receiverccs"));
    let show_type = instance.get("showtype").to_lowercase();
    Some(Mailbox { connection: name, addresses, show_type })
}

/// Returns the keys of the tasks that send the result of the current task.
pub(super) fn tasks(
    context: &mut Context<'_, '_>,
    params: &Fields,
    mailboxes: Vec<Mailbox>,
    rows: Rows,
) -> Vec<Map> {
    let Some(at) = context.scope.task.filter(|_| !mailboxes.is_empty()) else { return Vec::new() };
    let title = match params.word("title") {
        title if title.is_empty() => {
            Text::literal(&format!("{} query result sets", context.task(at).name))
        }
        title => context.expand(&title),
    };
    let name = title.constant().map(|it| String::from_iter(it.chars().take(NAME_CHARS_MAX)));
    let filename = name.map_or_else(|| title.template(), |it| text::escape(&it)) + ".xlsx";
    let output = |name| format!("${{{{ {}.outputs.{name} }}}}", context.reference(at));
    let result = match rows {
        Rows::File => Map::new().with("csv", FILE),
        Rows::Outputs(_) => Map::new().with("rows", output(ROWS)).with("columns", output(COLUMNS)),
    };
    let mut tasks = Vec::new();
    for Mailbox { connection, addresses: mut with, show_type } in mailboxes {
        with.set("subject", title.template());
        if let Rows::Outputs(Some(limit)) = rows {
            with.set("body", format!("The result is limited to {limit} rows."));
        }
        with.extend(result.clone());
        match (show_type.contains("table"), show_type.contains("attachment")) {
            (false, true) => with.set("format", "attachment"),
            (true, true) => {
                with.extend(Map::new().with("format", "both").with("table_rows", TABLE_ROWS.1))
            }
            (_, false) => with.set("table_rows", TABLE_ROWS.0),
        }
        with.set("filename", &filename);
        if rows == Rows::File && show_type.contains("attachment") {
            context.changed("the attached columns are text; list those to add up in `numbers`");
        }
        let task = Map::new().with("uses", "email").with("connection", connection);
        let mut task = task.with("with", with);
        task.set_nonempty(
            "inputs",
            Vec::from_iter((rows == Rows::File).then(|| &context.entry.ids[at])),
        );
        tasks.push(task);
    }
    tasks
}

/// Gives the mails their ids and their places in the graph. Each has the position of its query.
pub(super) fn place(context: &Context<'_, '_>, mails: Vec<(usize, Map)>) -> Vec<Map> {
    let mut unique = Unique::default();
    for id in &context.entry.ids {
        unique.claim(id);
    }
    let one = |(at, keys): (usize, Map)| {
        let query = &context.entry.ids[at];
        let id = unique.claim(&names::task(&format!("{query}_mail")));
        let mut task = Map::new().with("id", id).with("needs", query);
        if context.is_only_tested(at) {
            task.set("when", format!("{}.state == \"succeeded\"", context.reference(at)));
        }
        task.set_nonempty("disabled", context.task(at).disabled.then_some(true));
        task.extend(keys);
        // DolphinScheduler's alert server sends the mail, so a failure does not reach the run.
        task.with("continue_on_failure", true)
    };
    mails.into_iter().map(one).collect()
}
