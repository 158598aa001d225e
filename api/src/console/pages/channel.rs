//! The notification channels page, with each channel's delivery status.

use askama::Template;
use quorate_wire::page::Page;
use quorate_wire::view::ChannelView;

use crate::console::actions::Action;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;

#[derive(Template)]
#[template(path = "channels.html")]
struct ChannelsPage<'a> {
    context: &'a PageContext,
    channels: Page<ChannelView>,
}

/// `GET /channels`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let channels = context.get_page("/v1/channels", &[]).await?;
    render(&ChannelsPage { context: &context, channels })
}
