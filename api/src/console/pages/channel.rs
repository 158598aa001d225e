//! The notification channels page, with each channel's delivery status.

use askama::Template;
use quorate_model::AlertKind;
use quorate_wire::channel::{KINDS, Options};
use quorate_wire::page::Page;
use quorate_wire::view::{Channel, ChannelView};

use super::setting::tag;
use crate::console::context::PageContext;
use crate::console::form::{Action, Field};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::{t, term};

#[derive(Template)]
#[template(path = "channels.html")]
struct ChannelsPage<'a> {
    context: &'a PageContext,
    channels: Page<ChannelView>,
}

impl ChannelsPage<'_> {
    /// Returns the options that say where alerts go. The API has masked their credentials.
    fn target(one: &ChannelView) -> String {
        let options = &one.channel.content.options;
        let known = ["to", "chat", "program", "url"].into_iter().filter_map(|it| options.get(it));
        Vec::from_iter(known.map(String::as_str)).join(" ")
    }

    fn add(&self) -> Action<'_> {
        let form = Action::sheet("Create", self.context, "/channels").expects(None);
        form.field(Field::text("name", "Name").required()).fields(fields(None))
    }

    fn edit(&self, ChannelView { channel, .. }: &ChannelView) -> Action<'_> {
        let form = Action::button("Edit", self.context, "/channels").in_row(&channel.name);
        let form = form.asks(t!("A masked value is kept while the address stays the same."));
        let form = form.only("name", &channel.name).expects(Some(tag(channel)));
        form.fields(fields(Some(&channel.content))).says(t!("Save"))
    }

    fn delete(&self, ChannelView { channel, .. }: &ChannelView) -> Action<'_> {
        let name = self.context.name(&channel.name);
        let effect =
            t!("Deletes {name} and its pending alerts, unless a workflow uses it.", name.as_str());
        let path = format!("/channels/{}/delete", channel.name);
        Action::button("Delete", self.context, path).warns(name, effect)
    }
}

fn fields(now: Option<&Channel>) -> [Field; 4] {
    let kind = |it: &Options| {
        let name = term(&format!("channel|{}", it.name)).to_owned();
        let label =
            if it.needs.is_empty() { name } else { format!("{name} ({})", it.needs.join(", ")) };
        (it.name.to_owned(), label)
    };
    let event = |it: AlertKind| {
        (it.text().to_owned(), term(&format!("alert|{}", it.text().replace('_', " "))).to_owned())
    };
    let usual = || AlertKind::ALL.into_iter().filter(|it| it.is_problem()).collect();
    let sent = now.map_or_else(usual, |now| now.when.clone());
    let (events, sent) = (AlertKind::subscribable(), sent.into_iter().map(AlertKind::text));
    [
        Field::choice("kind", "Kind", KINDS.iter().map(kind).collect())
            .value(now.map_or("", |it| it.kind.as_str()))
            .verbatim()
            .required(),
        Field::lines("options", "Options")
            .pairs(now.into_iter().flat_map(|it| &it.options))
            .hint("One KEY=VALUE per line.")
            .hint("For example, url=https://hooks.example.com/alerts"),
        Field::checks("when", "Events", events.map(event).collect()).items(sent),
        Field::text("every", "Shortest time between messages")
            .value(now.map_or("1m", |it| &it.every)),
    ]
}

/// `GET /channels`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let channels = context.get_page("/v1/channels", &[]).await?;
    render(&ChannelsPage { context: &context, channels })
}
