//! Compares a target with its namespace, and turns the namespace's schedules on or off.

use quorate_client::{Client, Error};
use quorate_wire::diff::Change;

use super::settings::Declarations;
use crate::render::output::counted;
use crate::render::stdio::{eprint_line, eprint_note};
use crate::session::confirm::{confirm, has_terminal};
use crate::session::destination::Destination;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// A pending change to the schedules of a namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Switch {
    pub(super) turns_on: bool,
}

impl Switch {
    /// Returns the change that the target needs, if any.
    pub(super) async fn needed(client: &Client, to: &Destination) -> Result<Option<Self>, Error> {
        let wanted = to.target.as_ref().and_then(|(_, target)| target.schedules);
        let Some(turns_on) = wanted else { return Ok(None) };
        Ok((has_schedules_on(client).await? != turns_on).then_some(Self { turns_on }))
    }

    fn text(self, client: &Client) -> String {
        let state = if self.turns_on { "on" } else { "off" };
        format!("{state} the schedules of namespace {}", client.namespace())
    }

    pub(super) fn change(self) -> Change {
        let (before, after) = (Some((!self.turns_on).into()), Some(self.turns_on.into()));
        Change { path: "schedules".to_owned(), before, after }
    }

    /// Asks before the change reaches workflows that are not being applied.
    pub(super) fn confirm(
        self,
        global: &Global,
        client: &Client,
        others: &[String],
    ) -> anyhow::Result<()> {
        let Some(first) = others.first() else { return Ok(()) };
        let (text, count) = (self.text(client), counted(others.len(), "other workflow"));
        let message = format!("this target turns {text}, which has {count}, such as {first}");
        if !global.yes && !has_terminal() {
            return Err(Failure::new(Exit::Usage, message).hint("pass --yes to confirm").into());
        }
        eprint_note(message);
        confirm(global, "continue?")
    }

    pub(super) fn report(self, client: &Client, is_dry: bool) {
        let verb = if is_dry { "would turn" } else { "turned" };
        eprint_line(format_args!("{verb} {}", self.text(client)));
    }
}

/// Returns whether the schedules of the client's namespace are on.
pub(super) async fn has_schedules_on(client: &Client) -> Result<bool, Error> {
    Ok(client.get_namespace(client.namespace()).await?.schedules)
}

/// Checks that a run would get the target's settings, and that a saved file would start no schedule
/// that the target turns off.
pub(crate) async fn check_applied(client: &Client, to: &Destination) -> anyhow::Result<()> {
    let (Some((name, _)), Some(root)) = (&to.target, &to.root) else { return Ok(()) };
    let mut changes = Declarations::of_target(to).changes(client).await?;
    let switch = Switch::needed(client, to).await?.filter(|switch| !switch.turns_on);
    changes.extend(switch.map(Switch::change));
    let Some(Change { path, .. }) = changes.first() else { return Ok(()) };
    let (namespace, file) = (&to.namespace, &root.document.file);
    let message = format!("namespace {namespace} differs from target {name} in `{path}`");
    let hint = format!("first run `quorate apply {file} --target {name} --namespace {namespace}`");
    Err(Failure::new(Exit::Conflict, message).hint(hint).into())
}
